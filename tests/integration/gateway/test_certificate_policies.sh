#!/usr/bin/env bash
# test_certificate_policies.sh KLUISD KLUIS [SEED]: runs certificate_policies.py, authority.py and
# whole_files.py against a private node.
set -eu
here=$(dirname "$(realpath "$0")")
. "$here/gate.sh"
seed=${3:-${KLUIS_SEED:-$SRANDOM}}
echo "KLUIS_SEED=$seed"
python3 -B "$here/certificate_policies.py" "$https" "$seed"
python3 -B "$here/authority.py" "$https"
python3 -B "$here/whole_files.py" "$https"
