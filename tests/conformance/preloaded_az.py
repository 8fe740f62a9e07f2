"""Runs az's commands in forks of one interpreter, because az spends most of its time on imports.

preloaded_az.py serve SOCKET          imports the modules and serves; this runs in az's root directory
preloaded_az.py run SOCKET WORD...    runs `az WORD...` there, with this process's files, folder and environment

The server itself runs no command, so each command starts without state from the earlier ones.
"""
import json
import os
import socket
import sys

MODULES = """azure.cli.core azure.cli.core.commands azure.cli.core.commands.arm azure.cli.core.commands.client_factory
    azure.cli.core.aaz azure.cli.core._help azure.cli.core._profile azure.cli.core.auth.identity
    azure.cli.core.auth.msal_credentials azure.cli.command_modules.keyvault azure.cli.command_modules.keyvault.custom
    azure.cli.command_modules.keyvault._params azure.cli.command_modules.keyvault.commands
    azure.keyvault.administration azure.keyvault.certificates azure.keyvault.keys azure.keyvault.keys.crypto
    azure.keyvault.secrets azure.mgmt.keyvault azure.mgmt.keyvault.models azure.mgmt.keyvault.v2023_02_01
    azure.mgmt.core msal msrest requests""".split()
REQUEST_MAX = 1 << 18


def become_az(request, files):
    import runpy
    words, folder, environment = json.loads(request)
    for number, file in enumerate(files):
        os.dup2(file, number)
    os.chdir(folder)
    os.environ.clear()
    os.environ.update(environment)
    sys.argv = ["/usr/bin/az", *words]
    runpy.run_path(sys.argv[0], run_name="__main__")


def answer(client):
    import select
    import signal
    request, files, *_ = socket.recv_fds(client, REQUEST_MAX, 3)
    if not (child := os.fork()):
        return become_az(request, files)
    if client in select.select([os.pidfd_open(child), client], [], [])[0]:  # The caller has timed out.
        os.kill(child, signal.SIGKILL)
    else:
        client.send(b"%d" % os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
    os._exit(0)


def serve(listener, path):
    import gc
    listener.bind(f"{path}.new")
    listener.listen()
    for module in MODULES:
        __import__(module)
    gc.freeze()  # A collection in a fork would copy every page.
    os.rename(f"{path}.new", path)
    children = []
    while True:
        with listener.accept()[0] as client:
            if not (child := os.fork()):
                return answer(client)
        children = [pid for pid in (*children, child) if not os.waitpid(pid, os.WNOHANG)[0]]


def run(server, path, *words):
    server.connect(path)
    socket.send_fds(server, [json.dumps([words, os.getcwd(), dict(os.environ)]).encode()], [0, 1, 2])
    return int(server.recv(16))


if __name__ == "__main__":
    sys.exit({"serve": serve, "run": run}[sys.argv[1]](socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET),
                                                       *sys.argv[2:]))
