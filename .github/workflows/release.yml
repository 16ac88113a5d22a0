# Builds the files of a release for a version tag, attaches them to a draft, and publishes the image.
# Started by hand, it is a dry run, which publishes nothing. See CONTRIBUTING.md, "Releasing".
name: release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]
  workflow_dispatch:

permissions: {}

env:
  RUST_VERSION: "1.95"

jobs:
  build:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false

      - name: Check that the tag is the version
        if: github.ref_type == 'tag'
        run: grep --line-regexp --fixed-strings "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml

      # Linked on the runner, the program would need the runner's newer glibc.
      - name: Compile on Debian 12
        run: |
          docker run --rm --volume "$PWD:/src:ro" --volume "$RUNNER_TEMP/build:/build" --workdir /src \
            --env CARGO_TARGET_DIR=/build "rust:$RUST_VERSION-bookworm" \
            sh -c 'rustup component add llvm-tools && cargo xtask dist --pgo --compile-only'

      - name: Build the packages
        run: |
          rustup toolchain install "$RUST_VERSION" --profile minimal --no-self-update
          cargo "+$RUST_VERSION" xtask dist --program "$RUNNER_TEMP/build/pgo/kenger"

      - name: Install the Debian package
        run: sudo apt-get install --yes ./target/dist/*.deb && kengerctl --version

      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.architecture }}
          path: target/dist
          if-no-files-found: error

  # The only job that can write runs no code of the repository or its dependencies.
  draft:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          path: built

      - name: Verify and merge the files of both architectures
        run: |
          mkdir release
          for directory in built/*; do
            (cd "$directory" && sha256sum --check SHA256SUMS)
            cp "$directory"/kenger* release
          done
          cd release
          sha256sum kenger* > SHA256SUMS

      - name: Load the images
        run: |
          archive=$(basename release/kenger-*-linux-amd64.image.tar.gz -linux-amd64.image.tar.gz)
          version=${archive#kenger-}
          # The name of an image must be in lower case.
          image="ghcr.io/${GITHUB_REPOSITORY,,}:$version"
          for architecture in amd64 arm64; do
            docker load --input "release/$archive-linux-$architecture.image.tar.gz"
            docker tag "kenger:$version" "$image-$architecture"
          done
          echo "IMAGE=$image" >> "$GITHUB_ENV"

      - name: Publish one image for both architectures
        if: github.event_name == 'push'
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          docker push "$IMAGE-amd64"
          docker push "$IMAGE-arm64"
          docker buildx imagetools create --tag "$IMAGE" "$IMAGE-amd64" "$IMAGE-arm64"
          docker buildx imagetools inspect "$IMAGE"

      - name: Create the draft
        if: github.event_name == 'push'
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          gh release create "$GITHUB_REF_NAME" release/* --draft --verify-tag --title "Kenger ${GITHUB_REF_NAME#v}" \
            --notes "See CHANGELOG.md. With Docker Compose, set KENGER_IMAGE=$IMAGE to skip the build."
