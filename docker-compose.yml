# A whole system on one machine: three members, a gateway and two versions of a demo service.
#
#   docker compose up
#
# All ports are published on loopback only. Before other machines can reach them, set KENGER_TOKEN and
# KENGER_PEER_SECRET in the environment or in a file `.env` beside this one: the defaults below are public.
# To survive the loss of a machine, run each of the three members on a machine of its own.

x-kenger: &kenger
  image: ${KENGER_IMAGE:-kenger:local}
  build: .
  # Not `unless-stopped`: Docker counts `docker kill --signal HUP` as a manual stop, and would not start the
  # container after a reboot.
  restart: always
  # The programs write only to the volume.
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # Long enough for a member to transfer leadership and to finish its requests.
  stop_grace_period: 20s

x-member: &member
  <<: *kenger
  command: [serve]
  healthcheck: &health
    test: [CMD, kenger, healthcheck, --url, "http://127.0.0.1:5000/readyz"]
    interval: 2s
    timeout: 3s
    retries: 5
    start_period: 30s

x-member-environment: &member-environment
  # The same list on each member. The host names are the services below.
  KENGER_MEMBERS: 1=member-1:5001@member-1:5000,2=member-2:5001@member-2:5000,3=member-3:5001@member-3:5000
  KENGER_PEER_SECRET: ${KENGER_PEER_SECRET:-change-me-change-me}
  KENGER_TOKEN: ${KENGER_TOKEN:-change-me}

x-client-environment: &client-environment
  KENGER_TOKEN: ${KENGER_TOKEN:-change-me}
  KENGER_PIN_FILE: /etc/kenger/pin

services:
  member-1:
    <<: *member
    environment: { <<: *member-environment, KENGER_MEMBER_ID: "1" }
    ports: ["127.0.0.1:${KENGER_MEMBER_1_PORT:-5000}:5000"]
    volumes: ["member-1:/var/lib/kenger"]

  member-2:
    <<: *member
    environment: { <<: *member-environment, KENGER_MEMBER_ID: "2" }
    ports: ["127.0.0.1:${KENGER_MEMBER_2_PORT:-5100}:5000"]
    volumes: ["member-2:/var/lib/kenger"]

  member-3:
    <<: *member
    environment: { <<: *member-environment, KENGER_MEMBER_ID: "3" }
    ports: ["127.0.0.1:${KENGER_MEMBER_3_PORT:-5200}:5000"]
    volumes: ["member-3:/var/lib/kenger"]

  # Copies the cluster's pin and CA certificate, which are public, to a volume for clients. With the pin they use TLS.
  # Run it again after `kengerctl tls rotate`: docker compose up pin
  pin:
    <<: *kenger
    restart: "no"
    entrypoint: [sh, -c, "until cp --update /member/pin /member/ca.pem /var/lib/kenger/; do sleep 1; done"]
    network_mode: none
    volumes: ["member-1:/member:ro", "pin:/var/lib/kenger"]
    healthcheck: { disable: true }
    depends_on:
      member-1: { condition: service_healthy }
      member-2: { condition: service_healthy }
      member-3: { condition: service_healthy }

  demo-v1:
    <<: *kenger
    command:
      - demo-service
      - --version=v1
      - --weight=90
      - --listen=0.0.0.0:7000
      - --host=demo-v1
      - --registry=https://member-1:5000,https://member-2:5000,https://member-3:5000
    environment: *client-environment
    healthcheck: &service-health
      <<: *health
      test: [CMD, kenger, healthcheck, --url, "http://127.0.0.1:7000/ready"]
    volumes: ["pin:/etc/kenger:ro"]
    depends_on: &when-the-pin-is-there
      pin: { condition: service_completed_successfully }

  demo-v2:
    <<: *kenger
    command:
      - demo-service
      - --version=v2
      - --weight=10
      - --listen=0.0.0.0:7000
      - --host=demo-v2
      - --registry=https://member-1:5000,https://member-2:5000,https://member-3:5000
    environment: *client-environment
    healthcheck: *service-health
    volumes: ["pin:/etc/kenger:ro"]
    depends_on: *when-the-pin-is-there

  gateway:
    <<: *kenger
    command:
      - gateway
      - --registry=https://member-1:5000,https://member-2:5000,https://member-3:5000
      - --listen=0.0.0.0:18080=demo
      - --admin=0.0.0.0:8081
      - --cache-file=/var/lib/kenger/gateway.cache
      # Shorter than stop_grace_period.
      - --shutdown-grace=15s
    environment: *client-environment
    ports:
      - "127.0.0.1:${KENGER_GATEWAY_PORT:-18080}:18080"
      - "127.0.0.1:${KENGER_ADMIN_PORT:-8081}:8081"
    volumes: ["gateway:/var/lib/kenger", "pin:/etc/kenger:ro"]
    healthcheck:
      <<: *health
      test: [CMD, kenger, healthcheck, --url, "http://127.0.0.1:8081/readyz"]
    depends_on:
      demo-v1: { condition: service_healthy }
      demo-v2: { condition: service_healthy }

volumes:
  member-1:
  member-2:
  member-3:
  pin:
  gateway:
