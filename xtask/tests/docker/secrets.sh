# Runs `kenger compose secrets` in one container, on the states that volumes can be in.
cd /secrets/member
store() { GIVEN_TOKEN=$1 GIVEN_PEER_SECRET=$2 kenger compose secrets; }
fails() { if "$@"; then exit 1; fi; }
has() { [ "$(cat "$1")" = "$2" ]; }

# Invalid values change nothing.
fails store "$(printf 'two\nlines')" the-first-peer-secret
fails store token short
[ -z "$(ls)" ]

# An unfinished rotation keeps its previous secret, and the one that it displaces.
store "" " the-first-peer-secret "
store "" the-second-peer-secret
store "" --the-third-peer-secret
has previous-peer-secret the-first-peer-secret
has peer-secret.replaced-* the-second-peer-secret
store "" the-first-peer-secret
has previous-peer-secret --the-third-peer-secret
[ -z "$(find /secrets -type f -perm /077)" ]

# An unreadable secret is not a missing one.
chmod 0 peer-secret
fails store "" ""
chmod 600 peer-secret
has peer-secret the-first-peer-secret

# Member 1 is empty. The gateway's token or any member's marker shows that the data had secrets.
mkdir /members/1 /members/2 /members/3
touch /members/2/identity.json /members/3/identity.json
rm ./*
store "" ""
[ ! -e previous-peer-secret ]

rm /secrets/*/*
touch /members/3/compose-has-secrets
store "" ""
[ ! -e previous-peer-secret ]

rm /secrets/*/* /members/3/compose-has-secrets
store "" ""
fails has token change-me
has previous-peer-secret change-me-change-me

# The file for servers replaces a stored public admin token, and disables the one for the demo for good.
printf change-me >token
NO_PUBLIC_TOKEN=true store "" ""
fails has token change-me
rm /secrets/*/* /members/*/identity.json
store "" ""
grep -q change-me member.toml
NO_PUBLIC_TOKEN=true store "" ""
fails grep -q change-me member.toml
store "" ""
fails grep -q change-me member.toml
