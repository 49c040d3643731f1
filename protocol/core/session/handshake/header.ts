// The header with which every handshake message begins. It is separate from layout.ts, because a
// page's first script only writes the first message, and does not need the parsers.
//
//   'WPH1' ‖ type 1 ‖ flags 1

import { concat, utf8 } from '../../base/bytes.ts'

export const MAGIC = utf8('WPH1')
export const NO_FLAGS = 0
export const RANDOM_BYTES = 32

/** M1, M2 and M3 make up the handshake. A join and an accept add a path to its session later. */
export const TYPE = { m1: 1, m2: 2, m3: 3, join: 4, accept: 5 } as const
export type MessageType = keyof typeof TYPE

export function encodeHeader(type: MessageType): Uint8Array {
  return concat([MAGIC, Uint8Array.of(TYPE[type], NO_FLAGS)])
}

export function writeM1(random: Uint8Array, publicKey: Uint8Array): Uint8Array {
  return concat([encodeHeader('m1'), random, publicKey])
}
