# A whole system on one machine: three members, a gateway and two versions of a demo service. See docs/compose.md.
#
#   docker compose up
#   docker compose exec member-1 kengerctl cluster status
#   docker compose exec member-1 cat /run/kenger/token
#
# The first start generates the admin token and the peer secret. KENGER_TOKEN and KENGER_PEER_SECRET, in the
# environment or in a file `.env` beside this one, replace them at any start, and are remembered. Until
# KENGER_TOKEN is set or docker-compose.server.yml is added, the public token `change-me` controls the namespace
# `demo`, and nothing else.

x-kenger: &kenger
  image: ${KENGER_IMAGE:-kenger:local}
  # `secrets` builds or pulls the image for all. Concurrent builds of one tag fail on the containerd image store.
  pull_policy: never
  # With `unless-stopped`, a container that got `docker kill --signal HUP` would stay down after a reboot.
  restart: always
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  stop_grace_period: 20s

x-member: &member
  <<: *kenger
  command: [serve, --token-file=/run/kenger/token]
  environment: &member-environment
    KENGER_MEMBERS: 1=member-1:5001@member-1:5000,2=member-2:5001@member-2:5000,3=member-3:5001@member-3:5000
    KENGER_CONFIG: /run/kenger/member.toml
    KENGER_TOKEN_FILE: /run/kenger/token
    # Only `secrets` reads these. Here, they make Compose recreate the members after a change.
    GIVEN_TOKEN: ${KENGER_TOKEN:-}
    GIVEN_PEER_SECRET: ${KENGER_PEER_SECRET:-}
  depends_on: { secrets: { condition: service_completed_successfully } }
  # A check costs the engine far more than an idle member does. From Engine 27, a starting container is checked every 5 seconds.
  # `start_interval` would be an error before Engine 25.
  healthcheck: &health { interval: 30s, timeout: 3s, retries: 2, start_period: 1m }

x-client: &client
  <<: *kenger
  environment:
    KENGER_ENDPOINTS: &endpoints ${KENGER_MEMBER_ENDPOINTS:-member-1:5000,member-2:5000,member-3:5000}
    KENGER_GATEWAY_REGISTRY: *endpoints
    KENGER_TOKEN_FILE: /run/kenger/token
    KENGER_PIN_FILE: /etc/kenger/pin
  depends_on: { pin: { condition: service_completed_successfully } }

services:
  # Writes the secrets of the members, the gateway and the demo services to one volume each, and exits.
  secrets:
    <<: *kenger
    build: .
    pull_policy: if_not_present
    restart: "no"
    command: [compose, secrets]
    environment: *member-environment
    network_mode: none
    volumes:
      - member-secrets:/secrets/member
      - gateway-secrets:/secrets/gateway
      - demo-secrets:/secrets/demo
      - member-1:/members/1:ro
      - member-2:/members/2:ro
      - member-3:/members/3:ro
    healthcheck: { disable: true }

  member-1:
    <<: *member
    environment: { <<: *member-environment, KENGER_MEMBER_ID: "1" }
    ports: ["127.0.0.1:${KENGER_MEMBER_1_PORT:-5000}:5000"]
    volumes: ["member-1:/var/lib/kenger", "member-secrets:/run/kenger:ro"]

  member-2:
    <<: *member
    environment: { <<: *member-environment, KENGER_MEMBER_ID: "2" }
    ports: ["127.0.0.1:${KENGER_MEMBER_2_PORT:-5100}:5000"]
    volumes: ["member-2:/var/lib/kenger", "member-secrets:/run/kenger:ro"]

  member-3:
    <<: *member
    environment: { <<: *member-environment, KENGER_MEMBER_ID: "3" }
    ports: ["127.0.0.1:${KENGER_MEMBER_3_PORT:-5200}:5000"]
    volumes: ["member-3:/var/lib/kenger", "member-secrets:/run/kenger:ro"]

  # Waits for any two members, copies the pin with which clients use TLS to a volume, and exits.
  pin:
    <<: *kenger
    restart: "no"
    command: [compose, pin]
    environment: { KENGER_ENDPOINTS: *endpoints }
    volumes:
      - pin:/var/lib/kenger
      - member-secrets:/secrets/member
      - member-1:/members/1
      - member-2:/members/2
      - member-3:/members/3
    depends_on: { secrets: { condition: service_completed_successfully } }
    healthcheck: { disable: true }

  gateway:
    <<: *client
    command:
      - gateway
      - --listen=0.0.0.0:18080=demo
      - --admin=0.0.0.0:8081
      - --cache-file=/var/lib/kenger/gateway.cache
      - --shutdown-grace=15s
    ports: ["127.0.0.1:${KENGER_GATEWAY_PORT:-18080}:18080", "127.0.0.1:${KENGER_ADMIN_PORT:-8081}:8081"]
    volumes: ["gateway:/var/lib/kenger", "pin:/etc/kenger:ro", "gateway-secrets:/run/kenger:ro"]
    healthcheck: { <<: *health, test: [CMD, kenger, healthcheck, --url, "http://127.0.0.1:8081/readyz"] }

  # Nothing depends on the demo services. Delete them once you have your own.
  demo-v1:
    <<: *client
    command: demo-service --version=v1 --weight=90 --listen=0.0.0.0:7000 --host=demo-v1
    volumes: ["pin:/etc/kenger:ro", "demo-secrets:/run/kenger:ro"]
    healthcheck: { <<: *health, test: [CMD, kenger, healthcheck, --url, "http://127.0.0.1:7000/ready"] }

  demo-v2:
    <<: *client
    command: demo-service --version=v2 --weight=10 --listen=0.0.0.0:7000 --host=demo-v2
    volumes: ["pin:/etc/kenger:ro", "demo-secrets:/run/kenger:ro"]
    healthcheck: { <<: *health, test: [CMD, kenger, healthcheck, --url, "http://127.0.0.1:7000/ready"] }

volumes:
  member-1:
  member-2:
  member-3:
  pin:
  gateway:
  member-secrets:
  gateway-secrets:
  demo-secrets:
