// Message types of the mesh. Other features may use the same numbers, because each message also carries the name of its feature.

/** The first message between neighbours: 1 answer wanted + 4 era + 4 proof of work. */
export const MESH_HELLO = 0xcf

/**
 * First bytes of the other messages. Requests continue with 4 token + 8 lookup + 1 hops left + 1 detours left + 2 ms left + 32 key. "Exact"
 * means that no bytes may follow. README.md shows each message.
 */
export const MESH_FRAME = {
  ping: 0xd0, //          4 token. Exact
  pong: 0xd1, //          4 token. Exact
  findNode: 0xd2, //      no further fields. Exact
  findValue: 0xd3, //     no further fields. Exact
  getProviders: 0xd4, //  no further fields. Exact
  store: 0xd5, //         a record
  addProvider: 0xd6, //   a provided key
  nodes: 0xd8, //         4 token + 1 hops + repeated: 32 node. Exact. The path ended here. Lists the nearest known nodes
  record: 0xd9, //        4 token + 1 hops + a record
  providers: 0xda, //     4 token + 1 hops + repeated: 2 length + a provided key. Exact
  stored: 0xdb, //        4 token + 1 hops + 1 copies. Exact
  refused: 0xdc, //       4 token + 1 reason. Exact. The sender of the request may ask another neighbour
} as const

export type MeshFrameKind = keyof typeof MESH_FRAME

export const MESH_REFUSAL = {
  served: 1, //  the node forwarded this lookup before
  busy: 2, //    the node is at a limit
  late: 3, //    the next node did not answer in time
  invalid: 4, // the record to store is invalid
} as const

export type MeshRefusal = keyof typeof MESH_REFUSAL
