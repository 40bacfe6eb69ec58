name: tests
on: [push, pull_request]
jobs:
  all:
    runs-on: ubuntu-latest
    strategy:
      fail-fast: false
      matrix:
        debian: ["12", "13"]
    container:
      image: "debian:${{ matrix.debian }}"
      options: --privileged
    timeout-minutes: 90
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends git ca-certificates
      - uses: actions/checkout@v4
      - run: tests/run.sh ${{ matrix.debian == '12' && '--all' || '' }}
