// The identity of this client: its key, its peer id (a hash of the key), and the id of this connection.

import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { SIZES, type SigningKey, type Suite } from '../../../protocol/core/crypto/suite.ts'
import { identityFromSeed, type Identity as Peer, sessionOf } from '../../../protocol/core/identity/keys.ts'
import { type PeerId, peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { SESSION_BYTES } from '../../../protocol/core/wire/frame-registry.ts'
import type { KeptPasses } from './kept-passes.ts'
import type { Storage } from './storage.ts'

export interface Identity {
  readonly id: PeerId
  readonly bytes: Uint8Array
  readonly key: SigningKey
  /** Names this tab: the same over reconnects, another after a reload. */
  readonly session: Uint8Array
  /** The session as text. */
  readonly connectionId: string
  /** Proves to the edge that the session is ours. */
  readonly sessionSecret: Uint8Array
  /** Features derive their secrets from this key. Only a kept identity has one. */
  readonly featureKey?: Uint8Array
}

/** Several tabs may have the same identity open. */
export interface OpenIdentity {
  readonly identity: Identity
  /** Lasts as long as the identity. */
  readonly storage: Storage
  /** Undefined if the identity is not kept on this device. */
  readonly passes?: KeptPasses
  release(): Promise<void>
}

/** Returns an identity that lasts as long as the client. */
export async function newIdentity(suite: Suite): Promise<OpenIdentity> {
  const seed = suite.random(SIZES.signatureSeed)
  const peer = await identityFromSeed(suite, seed)
  seed.fill(0)
  return { identity: await withSession(suite, peer), storage: laterStorage(), release: async () => {} }
}

function laterStorage(): Storage {
  let opened: Promise<Storage> | undefined
  const open = () => {
    opened ??= import('./memory-storage.ts').then(({ memoryStorage }) => memoryStorage())
    return opened
  }
  return {
    get: async (key) => (await open()).get(key),
    list: async (folder, range) => (await open()).list(folder, range),
    commit: async (changes) => {
      // The caller may change its bytes while the code loads.
      const copies = [...changes].map(([key, value]) => [key, value?.slice()] as const)
      await (await open()).commit(new Map(copies))
    },
    lock: async (...args) => (await open()).lock(...args),
    fence: async (...args) => (await open()).fence(...args),
  }
}

export async function withSession(suite: Suite, { key, id }: Peer): Promise<Identity> {
  const sessionSecret = suite.random(SESSION_BYTES)
  const session = await sessionOf(suite.hash, id, sessionSecret)
  return { id: peerIdText(id), bytes: id, key, session, connectionId: toBase64url(session), sessionSecret }
}
