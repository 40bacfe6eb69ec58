name: tests
on: [push, pull_request]
jobs:
  stages:
    runs-on: ubuntu-latest
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v7
      - id: list
        run: echo "names=$(tests/run.sh --list | jq -Rnc '[inputs]')" >>"$GITHUB_OUTPUT"
  stage:
    needs: stages
    name: ${{ matrix.stage }}
    runs-on: ubuntu-latest
    strategy:
      fail-fast: false
      matrix:
        stage: ${{ fromJSON(needs.stages.outputs.names) }}
    container:
      image: debian:12
      options: --privileged
    timeout-minutes: 30
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends git bzip2 ca-certificates
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0  # abi_test.sh builds the last release
      - run: git config --global --add safe.directory '*'
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: tests/support/install_toolchain.sh /
      - run: tests/run.sh ${{ matrix.stage }}
