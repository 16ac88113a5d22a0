# Runs the commands of docs/compose.md, on one engine that cannot pull images.
#
# A machine is a home directory with a Compose project, and its address is that of a Docker bridge. NAME begins the names of
# everything that is created.
set -euo pipefail

build() {
  printf '%s\n' "${@:2}" | DOCKER_BUILDKIT=0 command docker build --quiet --tag "$1" -
}

# A new image id makes Compose replace the containers, as an upgrade does. The timeouts are for a busy machine.
docker() {
  [ "$*" = "compose build" ] || { command docker "$@"; return; }
  build "$NAME" "FROM $KENGER_TEST_IMAGE" "LABEL build=$NAME-$SECONDS" \
    "ENV KENGER_ELECTION_TIMEOUT_MIN=2s KENGER_ELECTION_TIMEOUT_MAX=3s"
}

git() { [ "$*" = pull ]; }

# `test_server.py` runs these commands in a separate network namespace.
sudo() { cat > /dev/null; }

# The other machines start no agent, because it would see this machine's containers.
ssh() {
  (
    cd ~/"$1"
    export COMPOSE_PROJECT_NAME=$NAME-${1//./-} KENGER_NETWORK=$NAME-$1 COMPOSE_PROFILES=none
    KENGER_MEMBER_1_PORT=0 KENGER_HTTP_PORT=$1:0 KENGER_HTTPS_PORT=$1:15443 sh -c "$2"
  )
}

clean_up() {
  local status=$?
  set +ex
  touch ~/stop
  wait
  for container in $(docker ps --all --format '{{.Names}}' --filter "name=$NAME"); do
    [ "$status" = 0 ] || { echo "$container:"; docker logs --tail 15 "$container"; } >&2
    docker rm --force --volumes "$container"
  done
  docker volume ls --quiet --filter "name=$NAME" | xargs -r docker volume rm
  docker network ls --quiet --filter "name=$NAME" | xargs -r docker network rm
  docker image ls --format '{{.Repository}}:{{.Tag}}' | grep "$NAME" | xargs -r docker image rm
  exit "$status"
}
trap clean_up EXIT

build "$NAME-nginx" "FROM $KENGER_TEST_SERVERS_IMAGE" 'CMD ["nginx", "-g", "daemon off;"]'
for number in 1 2 3; do
  docker network create "$NAME-address-$number"
  address=$(docker network inspect --format '{{(index .IPAM.Config 0).Gateway}}' "$NAME-address-$number")
  first=${first:-$address}
  mkdir "$address"
  cp -r kenger "$address"
  sed -i "s/192\.0\.2\.$number/$address/g" three-machines.sh
done

PS4='+ $SECONDS s: '
set -x
. ~/one-machine.sh

# While the cluster grows, no request is retried, and a write may only wait for an election.
(
  set +x
  get() { curl --fail --silent --show-error --max-time 30 "$@"; }
  until [ -e ~/stop ]; do visit shop.example.com > /dev/null; sleep 0.2; done
) &
visitor=$!
(
  set +x
  token=$(docker compose exec -T member-1 cat /run/kenger/token)
  until [ -e ~/stop ]; do
    docker exec -e "KENGER_TOKEN=$token" -e KENGER_TOKEN_FILE= "$NAME-gateway-1" \
      kengerctl --timeout 30s node register writes 127.0.0.1:1 -m "at=$SECONDS" > /dev/null
    sleep 1
  done
) &
writer=$!
. ~/three-machines.sh
touch ~/stop
wait "$visitor"
wait "$writer"

# The public token is rejected everywhere.
for member in $(kengerctl member list | grep -o '[0-9.]*:5000'); do
  echo "public token: $(curl -so /dev/null -w '%{http_code}' -H 'Authorization: Bearer change-me' "http://$member/api/upstream/node/list")"
done

# A cut-off invitation is rejected, and so is any on a machine that has a cluster.
for line in "${invitation%@*}" "$invitation"; do
  docker compose run --rm -T -e "$line" join || echo "join: $?"
done

# A used invitation does no harm. Without the first machine's member, the registry, all gateways and the agent work.
ssh "$address" "cd kenger && docker compose up -d"
docker compose stop member-1
docker run --detach --name "$NAME-late" --network "$NAME" --publish "$first::80" \
  --label kenger.ns=late --label kenger.port=80 --label kenger.route=late.example.com "$NAME-nginx"
visit late.example.com
get --insecure --connect-to "::$address:15443" https://shop.example.com/
