# One of several machines, each with one member, a gateway and an agent. See docs/compose.md. In `.env`:
#
#   COMPOSE_FILE=docker-compose.yml:docker-compose.server.yml:docker-compose.machines.yml
#   KENGER_ADDRESS=192.0.2.2
#   KENGER_INVITATION=…
#
# The first machine needs no invitation. Behind 1:1 NAT, also set KENGER_LOCAL_ADDRESS to the machine's own address.

services:
  # Redeems the invitation, disables the public token, and exits.
  join:
    image: ${KENGER_IMAGE:-kenger:local}
    pull_policy: never
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    command: [compose, join]
    environment:
      KENGER_ADDRESS: ${KENGER_ADDRESS:?set it to the IP address at which other machines reach this one}
      KENGER_INVITATION: ${KENGER_INVITATION:-}
    volumes:
      - member-secrets:/secrets/member
      - gateway-secrets:/secrets/gateway
      - agent-secrets:/secrets/agent
      - member-1:/members/1:ro
    healthcheck: { disable: true }

  secrets:
    depends_on: { join: { condition: service_completed_successfully } }

  # The machine's member, whatever id the cluster gives it.
  member-1:
    environment:
      KENGER_MEMBERS: ""
      KENGER_MEMBER_ID: ""
      KENGER_ADVERTISE: ${KENGER_ADDRESS}
      KENGER_INVITE_MEMBERS: "true"
    ports:
      - { host_ip: "${KENGER_LOCAL_ADDRESS:-${KENGER_ADDRESS}}", published: "5000", target: 5000 }
      - { host_ip: "${KENGER_LOCAL_ADDRESS:-${KENGER_ADDRESS}}", published: "5001", target: 5001 }

  pin:
    environment: &own-member { KENGER_ENDPOINTS: "member-1:5000", KENGER_ADDRESS: "${KENGER_ADDRESS}" }
  agent:
    environment: *own-member
  release:
    environment: *own-member

  # Compose neither starts nor stops these. The first invitation removes the two members from the cluster.
  member-2: { profiles: [one-machine] }
  member-3: { profiles: [one-machine] }
  demo-v1: { profiles: [one-machine] }
  demo-v2: { profiles: [one-machine] }
