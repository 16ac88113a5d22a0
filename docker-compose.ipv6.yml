# Lets the gateway see the addresses of IPv6 clients. It needs Docker Engine 27 and a kernel with IPv6. See docs/compose-files.md.
# In `.env`:
#
#   COMPOSE_FILE=docker-compose.yml:docker-compose.server.yml:docker-compose.ipv6.yml
#
# The network `kenger` must stay as it is: other projects are attached to it, and Docker looks names up in dual-stack networks first.

services:
  gateway:
    networks: [ipv6]

networks:
  ipv6:
    enable_ipv6: true
