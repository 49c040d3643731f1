// This client's node id in the mesh. It needs a proof of work once a week. It is stored, so that page loads need not repeat the work.

import { Reader, WireError, Writer } from '../../../protocol/core/base/bytes.ts'
import type { Hash } from '../../../protocol/core/crypto/suite.ts'
import { checkNode, eraOf, nodeId, nodePuzzle } from '../../../protocol/dht/mesh/crypto/node-id.ts'
import { MESH_HELLO } from '../../../protocol/dht/mesh/frame-types.ts'
import { NODE_PROOF_OF_WORK_BYTES, type NodeClaim } from '../../../protocol/dht/records/announcement.ts'
import { type Storage, solve } from '../../core/index.ts'

const STORED_AS = 'claim'

export interface PlacedNode {
  readonly id: Uint8Array
  /** The proof of work for the id. */
  readonly claim: NodeClaim
}

export interface NodeOwner {
  readonly hash: Hash
  /** The PeerId. */
  readonly peer: Uint8Array
  readonly storage: Pick<Storage, 'get' | 'commit'>
}

/** Takes about a second if no claim of this week is stored. */
export async function ownNode(
  { hash, peer, storage }: NodeOwner,
  dateMs: number,
  signal: AbortSignal,
): Promise<PlacedNode> {
  // The storage is only a cache here. If it fails, the work is done again.
  const kept = readClaim(await storage.get(STORED_AS).catch(() => undefined))
  if (kept?.era === eraOf(dateMs)) {
    const id = await checkNode(hash, peer, kept, dateMs)
    if (id !== undefined) return { id, claim: kept }
  }
  const era = eraOf(dateMs)
  const proofOfWork = await solve(await nodePuzzle(hash, peer, era), { signal })
  const claim = { era, proofOfWork }
  await storage.commit(new Map([[STORED_AS, writeClaim(new Writer(), claim).done()]])).catch(() => {})
  return { id: await nodeId(hash, peer, claim), claim }
}

/** The first message between two peers. It contains the proof of work for the sender's node id. */
export interface MeshHello {
  /** The receiver answers with a hello of its own. */
  readonly wantsAnswer: boolean
  readonly claim: NodeClaim
}

export function encodeHello({ wantsAnswer, claim }: MeshHello): Uint8Array {
  const to = new Writer(10).u8(MESH_HELLO).u8(wantsAnswer ? 1 : 0)
  return writeClaim(to, claim).done()
}

export function tryDecodeHello(bytes: Uint8Array): MeshHello | undefined {
  const [type, wants] = bytes
  const claim = readClaim(bytes.subarray(2))
  if (type !== MESH_HELLO || (wants !== 0 && wants !== 1) || claim === undefined) return undefined
  return { wantsAnswer: wants === 1, claim }
}

/** The metadata of members in a room where nodes meet. */
export interface Presence {
  readonly isKeeper: boolean
  readonly claim: NodeClaim
}

export function encodePresence({ isKeeper, claim }: Presence): Uint8Array {
  return writeClaim(new Writer(9).u8(isKeeper ? 1 : 0), claim).done()
}

export function decodePresence(bytes: Uint8Array): Presence | undefined {
  const [keeper] = bytes
  const claim = readClaim(bytes.subarray(1))
  if ((keeper !== 0 && keeper !== 1) || claim === undefined) return undefined
  return { isKeeper: keeper === 1, claim }
}

function writeClaim(to: Writer, { era, proofOfWork }: NodeClaim): Writer {
  return to.u32(era).bytes(proofOfWork)
}

function readClaim(bytes: Uint8Array | undefined): NodeClaim | undefined {
  if (bytes === undefined) return undefined
  try {
    const from = new Reader(bytes)
    const claim = { era: from.u32(), proofOfWork: from.bytes(NODE_PROOF_OF_WORK_BYTES).slice() }
    from.end()
    return claim
  } catch (error) {
    if (error instanceof WireError) return undefined
    throw error
  }
}
