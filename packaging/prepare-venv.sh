#!/bin/sh
# For the Makefile: prepare-venv.sh PYTHON VENV makes VENV a virtual environment of Python 3.14 or later, with pip.
#
# An environment whose Python runs is kept, because a user may have made it. The exception is one with the file
# .unfinished, which make removes after its first installation. So the try after a failure may name another Python.
set -eu
python=$1 venv=$2

fail() {
    echo "$*" >&2
    exit 1
}
runs() { "$1" -c "$2" 2>/dev/null; }
is_recent() { runs "$1" 'import sys; sys.exit(sys.version_info < (3, 14))'; }
has_uv() { command -v uv >/dev/null; }
need_ensurepip() {
    runs "$1" 'import ensurepip' ||
        fail "$1 lacks ensurepip, which a virtual environment needs. On Debian and Ubuntu, run \"sudo apt install" \
            "$(runs "$1" 'import sys; print("python%d.%d-venv" % sys.version_info[:2])')\"." \
            "Or install uv (https://docs.astral.sh/uv). Then run make again."
}
step() {
    "$@" || fail "Cannot create $venv. Check the error above, the free space and your rights in this folder," \
        "and run make again."
}

own=$venv/bin/python
if [ ! -e "$venv/.unfinished" ] && runs "$own" ''; then
    is_recent "$own" || fail "The Python of $venv is older than 3.14. Move $venv away, or delete it with \"make clean\"."
    if runs "$own" 'import pip'; then
        :
    elif has_uv; then
        step uv pip install --quiet --python "$own" pip
    else
        need_ensurepip "$own"
        step "$own" -m ensurepip >/dev/null
    fi
    exit
fi

if is_recent "$python"; then
    # If the environment is active, PYTHON may be one of the links that are removed below.
    python=$(runs "$python" 'import sys; print(sys._base_executable)')
    has_uv || need_ensurepip "$python"
elif has_uv; then
    echo "$python is missing, or is older than 3.14. Using uv to find or download another Python ..."
    python='>=3.14,<3.16'
else
    fail "$python is missing, or is older than 3.14. Name another Python (make PYTHON=python3.14), or install" \
        "uv (https://docs.astral.sh/uv), with which make downloads one."
fi
step mkdir -p "$venv"
step touch "$venv/.unfinished"
rm -f "$own" "$venv"/bin/python3*
if runs "$python" 'import ensurepip'; then
    step "$python" -m venv "$venv"
else
    step uv venv --quiet --seed --allow-existing --python "$python" "$venv"
fi
