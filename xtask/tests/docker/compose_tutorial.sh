# Runs the commands of docs/compose.md in page.sh, on one machine that cannot pull images.
#
# A machine is a directory with a Compose project, and its address is that of a Docker bridge. NAME begins the names of
# everything that is created, and KENGER_IMAGE is a tag for this test.
set -euo pipefail
export WORK=$PWD

docker() {
  case "$1 ${2:-}" in
    # A new image id makes Compose replace the containers, as an upgrade does. The timeouts are for a busy machine.
    "compose build")
      printf '%s\n' "FROM $KENGER_TEST_IMAGE" "LABEL build=$NAME-$SECONDS" \
        "ENV KENGER_ELECTION_TIMEOUT_MIN=2s KENGER_ELECTION_TIMEOUT_MAX=3s" |
        DOCKER_BUILDKIT=0 command docker build --quiet --tag "$KENGER_IMAGE" - ;;
    compose*) $COMPOSE "${@:2}" ;;
    # The machines share one engine.
    save*) command docker image inspect "$2" ;;
    load*) cat > /dev/null ;;
    *) command docker "$@" ;;
  esac
}
export -f docker
export COMPOSE="command docker compose"
$COMPOSE version || COMPOSE=docker-compose

git() { [ "$*" = pull ]; }

ssh() {
  [ "$1" != -n ] || shift
  (cd "$WORK/$1" && COMPOSE_PROJECT_NAME=$NAME-${1//./-} bash -c "${*:2}")
}

clean_up() {
  local status=$?
  set +ex
  for container in $(docker ps --all --format '{{.Names}}' --filter "name=$NAME"); do
    [ "$status" = 0 ] || { echo "$container:"; docker logs --tail 15 "$container"; } >&2
    docker rm --force --volumes "$container"
  done
  docker volume ls --quiet --filter "name=$NAME" | xargs -r docker volume rm
  docker network ls --quiet --filter "name=$NAME" | xargs -r docker network rm
  docker image rm "$KENGER_IMAGE" ${own_php:-}
  exit "$status"
}
trap clean_up EXIT

# This machine's PHP stands in for the official image.
if ! docker image inspect php:8-cli > /dev/null; then
  own_php=php:8-cli
  php=$(command -v php)
  ldd "$php" | grep -o '/[^ ]*' | tar -ch --files-from - "$php" /usr/share/zoneinfo/UTC | docker import - "$own_php"
fi

for machine in 1 2 3; do
  docker network create "$NAME-address-$machine"
  address=$(docker network inspect --format '{{(index .IPAM.Config 0).Gateway}}' "$NAME-address-$machine")
  mkdir "$address"
  sed -i "s/192\.0\.2\.$machine/$address/g" page.sh
done

export COMPOSE_PROJECT_NAME=$NAME
PS4='+ $SECONDS s: '
set -x
. ./page.sh

# The public token is rejected, and the registry survives the first machine's member.
[ "$(curl -so /dev/null -w '%{http_code}' -H 'Authorization: Bearer change-me' "http://$address:5000/api/upstream/node/list")" = 401 ]
docker compose stop member-1
ssh "$address" "cd kenger && docker compose up -d && docker compose exec -T member-3 kengerctl node weight shop shop-v2:8000 7 --wait"
