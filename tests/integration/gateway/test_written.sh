#!/usr/bin/env bash
# test_written.sh KLUISD KLUIS [SEED]: runs written.py against a private node.
set -eu
here=$(dirname "$(realpath "$0")")
. "$here/gate.sh"
seed=${3:-${KLUIS_SEED:-$SRANDOM}}
echo "KLUIS_SEED=$seed"
python3 -B "$here/written.py" "$https" "$seed"
