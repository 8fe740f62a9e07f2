# Clients of three real nodes, and the nodes as clients of other servers.
