// Loaded into a node with `--import`. It makes the node believe that its container has a memory limit.
process.constrainedMemory = () => Number(process.env['CARILLON_TEST_CONTAINER_MIB']) * 2 ** 20
