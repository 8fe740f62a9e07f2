"""Issues certificates with chosen dates and extensions in the current directory, with the openssl program."""
import datetime
from pathlib import Path

from three_nodes import run

CA = "basicConstraints = critical, CA:TRUE\nkeyUsage = keyCertSign\n"
OPENSSL_CONFIG = """[ca]
default_ca = test
[test]
database = index
serial = serial
new_certs_dir = .
default_md = sha256
policy = names
unique_subject = no
[names]
commonName = supplied
"""


def date(days):
    return (datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(days)).strftime("%Y%m%d%H%M%SZ")


def sign(name, issuer, extensions=CA, days=(-1, 400)):
    """Returns a new certificate, and saves it as NAME.crt. Certificates with the same name have the same key."""
    if not Path("openssl.cnf").exists():
        for file, text in ("openssl.cnf", OPENSSL_CONFIG), ("index", ""), ("serial", "01\n"):
            Path(file).write_text(text)
    if not Path(f"{name}.key").exists():
        run("openssl", "genpkey", "-algorithm", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-out", f"{name}.key")
    run("openssl", "req", "-new", "-key", f"{name}.key", "-subj", f"/CN={Path(name).name}", "-out", "request")
    Path("extensions").write_text(extensions)
    signer = ["-selfsign"] if name == issuer else ["-cert", f"{issuer}.crt"]
    pem = run("openssl", "ca", "-batch", "-notext", "-config", "openssl.cnf", *signer, "-keyfile", f"{issuer}.key",
              "-in", "request", "-startdate", date(days[0]), "-enddate", date(days[1]), "-extfile", "extensions")
    Path(f"{name}.crt").write_text(pem)
    return pem
