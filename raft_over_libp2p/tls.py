"""The rules by which this project checks the certificate of a server."""

import ssl


def client_context(base: ssl.SSLContext | None = None) -> ssl.SSLContext:
    """Make ``base`` check certificates as curl and Go do, and return it.

    Without ``base``, the context trusts the system's authorities, or those in ``SSL_CERT_FILE``.

    Python's strict mode refuses an authority without the extension for key usage, which a plain
    ``openssl req -x509`` leaves out. The chain, the dates and the name are checked without that mode, too.
    """
    context = base or ssl.create_default_context()
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context
