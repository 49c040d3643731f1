// Generates this client's node id, and defines the messages that carry it. Its proof of work is
// valid for a week and is stored, so that it does not have to be recomputed on every page load.

import * as t from '../../../protocol/core/base/formats/codec.ts'
import type { Hash } from '../../../protocol/core/crypto/suite.ts'
import {
  eraAt,
  nodeId,
  nodePuzzle,
  verifyNodeClaim,
} from '../../../protocol/dht/mesh/crypto/node-id.ts'
import { MESH_HELLO } from '../../../protocol/dht/mesh/messages.ts'
import {
  NODE_PROOF_OF_WORK_BYTES,
  type NodeClaim,
} from '../../../protocol/dht/records/announcement.ts'
import { type Storage, solve } from '../../host/index.ts'

const STORAGE_KEY = 'claim'
const CLAIM: t.Codec<NodeClaim> = t.record({
  era: t.u32,
  proofOfWork: t.bytes(NODE_PROOF_OF_WORK_BYTES),
})

export interface LocalNode {
  readonly id: Uint8Array
  /** The proof of work for the id. */
  readonly claim: NodeClaim
}

interface NodeOwner {
  readonly hash: Hash
  /** The PeerId. */
  readonly peer: Uint8Array
  readonly storage: Pick<Storage, 'get' | 'commit'>
  /** Storage is only a cache here, so a failure just means repeating the proof of work. */
  readonly onStorageError: (error: unknown) => undefined
}

/**
 * Returns this client's node id. Generating one takes about a second if there is no stored claim
 * for the current week.
 */
export async function loadLocalNode(
  { hash, peer, storage, onStorageError }: NodeOwner,
  dateMs: number,
  signal: AbortSignal,
): Promise<LocalNode> {
  const stored = await storage.get(STORAGE_KEY).catch(onStorageError)
  const cached = stored && t.tryDecode(CLAIM, stored)
  if (cached?.era === eraAt(dateMs)) {
    const id = await verifyNodeClaim(hash, peer, cached, dateMs)
    if (id !== undefined) {
      return { id, claim: cached }
    }
  }

  const era = eraAt(dateMs)
  const puzzle = await nodePuzzle(hash, peer, era)
  const proofOfWork = await solve(puzzle, { signal })
  const claim = { era, proofOfWork }

  await storage.commit(new Map([[STORAGE_KEY, t.encode(CLAIM, claim)]])).catch(onStorageError)

  return { id: await nodeId(hash, peer, claim), claim }
}

/** The first message between two peers. It contains the proof of work for the sender's node id. */
export const HELLO = t.prefixed(MESH_HELLO, t.record({ wantsAnswer: t.flag, claim: CLAIM }))

/** The metadata that a node publishes in the rooms where nodes discover each other. */
export const MEMBER_METADATA = t.record({ isMarker: t.flag, claim: CLAIM })
