"""The methods and results that embedded peers and HTTP clients have in common."""
