"""test_libcurl.py KLUISD KLUIS: checks that libcurl is loaded on demand, and how the system's CAs are kept.

The checks of the CAs replace the system's bundle in a private mount namespace, and are skipped without one.
"""
import os
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
from three_nodes import STEADY_LEADER  # noqa: E402
from events.webhook_parts import UNAVAILABLE, Posting, Receiver  # noqa: E402

BUNDLE = Path("/etc/ssl/certs/ca-certificates.crt")
# Makes the bundle so large that reading it stands out from a node's other input.
PADDING = ("#" * 99 + "\n") * 40000
SKIPPED = 77


class WithoutDestinations(Posting):
    cluster_settings = STEADY_LEADER

    def configuration(self, n, token_sha256):
        return super().configuration(n, token_sha256).replace("webhook_destinations", "# webhook_destinations")


def loads_libcurl_on_demand(cluster, url):
    def mapped():
        return {"/libcurl.so" in Path(f"/proc/{node.pid}/maps").read_text() for node in cluster.processes.values()}

    assert mapped() == {False}
    for path in Path().glob("n?.conf"):
        path.write_text(path.read_text().replace("# webhook_destinations", "webhook_destinations"))
    cluster.allow(url)
    assert mapped() == {True}


def explains_an_unusable_libcurl(cluster, url):
    Path("libraries").mkdir()
    Path("libraries/libcurl.so.4").touch()
    env = dict(cluster.env, LD_LIBRARY_PATH="libraries", VAULT_TOKEN="unused")
    assert cluster.kluis("secret list --vault-name app", env=env) == []
    for words in ([cluster.kluis_path, *f"migrate vault --vault-name app --path secret --from {url}".split()],
                  [cluster.kluisd_path, "--config", "n1.conf"]):
        done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, env=env)
        assert done.returncode > 0 and "cannot load libcurl (libraries/libcurl.so.4" in done.stderr, done


def keeps_the_system_cas(cluster, url):
    def accepts(hook):
        cluster.kluis("webhook test --vault-name app --name", hook)

    def rejects(hook, text="certificate is not accepted"):
        cluster.refused(UNAVAILABLE, text, "webhook test --vault-name app --name", hook)

    def bytes_read():
        return sum(int(Path(f"/proc/{node.pid}/io").read_text().split()[1]) for node in cluster.processes.values())

    cluster.kluisd("--make-ca", "other", "--cluster", "other")
    right, wrong = (Path(f"{folder}/ca.crt").read_text().ljust(4096, "\n") for folder in ("ca", "other"))
    cluster.add_hook("app", "system", url)
    cluster.add_hook("app", "right", url, "--destination-ca", "ca/ca.crt")
    cluster.add_hook("app", "wrong", url, "--destination-ca", "other/ca.crt")
    BUNDLE.write_text(PADDING + right)
    accepts("system")
    before = bytes_read()
    rejects("wrong")
    accepts("system")
    assert bytes_read() - before < len(PADDING)

    old = BUNDLE.stat()
    BUNDLE.write_text(PADDING + wrong)
    os.utime(BUNDLE, ns=(old.st_atime_ns, old.st_mtime_ns))
    rejects("system")
    accepts("right")
    rejects("system")
    BUNDLE.write_text(right)
    accepts("system")
    BUNDLE.unlink()
    rejects("system", "CA certificates cannot be read")
    accepts("right")


def main():
    private = sys.argv[-1] == "private"
    isolate = ["unshare", "--mount", "sh", "-c", f'mount -t tmpfs none {BUNDLE.parent} && exec "$@"', "sh"]
    if not private and subprocess.run([*isolate, "true"]).returncode == 0:
        os.execvp(isolate[0], [*isolate, sys.executable, "-B", *sys.argv, "private"])
    assert not private or not BUNDLE.exists()
    with WithoutDestinations(*sys.argv[1:3], "") as cluster:
        cluster.create()
        cluster.add_vault("app")
        url = Receiver().serve("ca/n1.crt", "ca/n1.key").url.replace("http:", "https:")
        loads_libcurl_on_demand(cluster, url)
        explains_an_unusable_libcurl(cluster, url)
        if not private:
            return SKIPPED
        keeps_the_system_cas(cluster, url)
    return 0


sys.exit(main())
