# Two sites on the same port, which are registered by name. `/hostname` says which one responds.
x-container: &container
  image: ${KENGER_IMAGE}
  healthcheck: { disable: true }
  # The name of a stopped container is not looked up outside. Its lookup fails, as in an outage of the name server.
  dns: 127.0.0.1
  environment:
    KENGER_ENDPOINTS: member-1:5000,member-2:5000,member-3:5000
    KENGER_TOKEN: ${KENGER_TOKEN}

services:
  blog: { <<: *container, hostname: blog, command: files --port=8000 /etc }
  admin: { <<: *container, hostname: admin, command: files --port=8000 /etc }
  blog-sidecar: { <<: *container, command: run --sidecar --ns blog --host blog --port 8000 --health-path /hostname }
  admin-sidecar: { <<: *container, command: run --sidecar --ns admin --host admin --port 8000 --health-path /hostname }
  gateway:
    dns: 127.0.0.1
    command: gateway --listen=0.0.0.0:18080=blog --listen=0.0.0.0:18081=admin --admin=0.0.0.0:8081
