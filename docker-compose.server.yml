# Adds ports 80 and 443, a network for your own projects, and the label agent. See docs/compose.md. In `.env`:
#
#   COMPOSE_FILE=docker-compose.yml:docker-compose.server.yml
#   COMPOSE_PROFILES=agent
#
# Without the second line, no container gets the Docker socket.

x-admin: &admin
  image: ${KENGER_IMAGE:-kenger:local}
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  healthcheck: { disable: true }
  environment: &admin-environment
    KENGER_ENDPOINTS: ${KENGER_MEMBER_ENDPOINTS:-member-1:5000,member-2:5000,member-3:5000}
    KENGER_TOKEN_FILE: /run/kenger/token
    KENGER_PIN_FILE: /etc/kenger/pin

services:
  # Your containers reach the registry through the gateway, so the public token `change-me` must not work.
  secrets: &no-public-token
    environment: { NO_PUBLIC_TOKEN: "true" }
  # Only `secrets` reads it. Here, it makes Compose recreate members that still accept the token.
  member-1: *no-public-token
  member-2: *no-public-token
  member-3: *no-public-token

  pin:
    command: [compose, pin, --issue-tokens]
    volumes: ["gateway-secrets:/secrets/gateway", "agent-secrets:/secrets/agent"]

  gateway:
    environment:
      KENGER_GATEWAY_HTTP: ":80"
      KENGER_GATEWAY_HTTPS: ":443"
      KENGER_GATEWAY_BEHIND_BRIDGE: "true"
      # Applications believe the whole of X-Forwarded-For, so no part of it may come from a client.
      KENGER_GATEWAY_FORWARDED: replace
      # With these three, the gateway follows the members to other machines without a restart.
      KENGER_GATEWAY_REGISTRY: ${KENGER_MEMBER_ENDPOINTS:-member-1:5000}
      KENGER_GATEWAY_MEMBERS_FILE: /var/lib/kenger/members
      KENGER_TOKEN_FILE: /run/kenger/issued-token
      # Has a name that outlasts the container.
      KENGER_GATEWAY_CONFIG: /run/kenger/gateway.toml
    ports: ["${KENGER_HTTP_PORT:-80}:80", "${KENGER_HTTPS_PORT:-443}:443"]
    sysctls: { net.ipv4.ip_unprivileged_port_start: 80 }
    networks: [default, kenger]

  # Registers the labelled containers. It only reads from the engine.
  agent:
    <<: *admin
    profiles: [agent]
    restart: always
    command: [compose, agent]
    # The socket belongs to root, and the volumes to Kenger's user.
    user: "0:0"
    cap_add: [DAC_OVERRIDE]
    environment:
      <<: *admin-environment
      KENGER_NETWORKS: ${KENGER_NETWORK:-kenger}
    networks: [default, kenger]
    volumes:
      - ${KENGER_DOCKER_SOCKET:-/var/run/docker.sock}:/var/run/docker.sock:ro
      - agent:/var/lib/kenger
      - agent-secrets:/run/kenger:ro
      - pin:/etc/kenger:ro
      # It has the variables of old containers, and `down --volumes` removes only what an enabled service mounts.
      - releases:/releases:ro
    depends_on: { pin: { condition: service_completed_successfully } }

  # Only the script `kenger-release` runs this.
  release:
    <<: *admin
    profiles: [release]
    entrypoint: [kenger, compose, release]
    # Its requests to the script contain the variables of containers.
    logging: { driver: none }
    volumes: ["releases:/var/lib/kenger", "agent-secrets:/run/kenger:ro", "pin:/etc/kenger:ro"]

networks:
  kenger:
    name: ${KENGER_NETWORK:-kenger}

volumes:
  agent:
  agent-secrets:
  releases:
