#!/usr/bin/env bash
# test_certificate_policies.sh KLUISD KLUIS [SEED]: runs certificate_policies.py and authority.py
# against a private node.
set -eu
here=$(dirname "$(realpath "$0")")
. "$here/gate.sh"
python3 -B "$here/certificate_policies.py" "$https" "${3-1}"
python3 -B "$here/authority.py" "$https"
