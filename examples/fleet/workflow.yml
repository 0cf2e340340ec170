on: workflow_dispatch
jobs:
  runner:
    runs-on: ubuntu-latest
    strategy:
      fail-fast: false
      matrix:
        number: [1, 2, 3, 4]
    steps:
      - uses: actions/checkout@v4
      - run: pipx install ./vendor/mesh
      - run: exec sh runner.sh -- ./build.sh
        env:
          MESH_TICKET: ${{ secrets.MESH_TICKET }}
