// The identity of this client: its key, its peer id (a hash of the key), and the id of this
// connection.
//
// An identity is either *persistent*, and stored on the device, or *ephemeral*. An *endpoint* is
// one running client of an identity, such as a tab.

import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import { lazy } from '../../../protocol/core/base/promises.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { type IdentityKey, SIZES, type Suite } from '../../../protocol/core/crypto/suite.ts'
import { mayBeNative, nativeSuite, type Supports } from '../../../protocol/core/crypto/webcrypto.ts'
import {
  deriveSessionId,
  identityFromSeed,
  type Identity as Signer,
} from '../../../protocol/core/identity/keys.ts'
import { type PeerId, peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { SESSION_BYTES } from '../../../protocol/core/wire/join-request.ts'
import type { IdentitySecret, SignOutOptions } from '../api.ts'
import { loadCode } from '../base/lazy-code.ts'
import type { Login } from './login.ts'
import type { PassStore } from './pass-store.ts'
import type { Storage } from './storage.ts'

const loadCryptography = () =>
  loadCode(() => import('../../../protocol/core/crypto/suite-selector.ts'))

const sharedSuite = lazy(loadSuite)

/**
 * Resolves to the best implementation of each algorithm. If the platform lacks an algorithm, a
 * JavaScript implementation is loaded.
 */
export const openSuite = (): Promise<Suite> => sharedSuite()

function loadSuite(): Promise<Suite> {
  // A page on plain http has no `crypto.subtle`.
  const subtle = (globalThis.crypto as Crypto | undefined)?.subtle as unknown as Subtle | undefined
  const random = (length: number) => crypto.getRandomValues(new Uint8Array(length))

  // Deno 2.9 has ML-DSA but cannot sign with a context, so there we test the algorithms
  // instead of asking `SubtleCrypto.supports`.
  const platform = subtle?.constructor as { supports?: Supports } | undefined
  const supports = 'Deno' in globalThis ? undefined : platform?.supports?.bind(platform)

  const loadFallback = async () => {
    const { chooseSuite } = await loadCryptography()
    return loadCode(() => chooseSuite({ subtle, random })) // An old browser downloads more.
  }

  // We check for native support synchronously. If the JavaScript fallback is needed, its download
  // then starts before that of the rest of the client. Scripts tend to arrive in the order of their
  // requests, and the first join has to wait for the fallback.
  return mayBeNative(subtle, supports)
    ? nativeSuite(subtle, random, supports).catch(loadFallback)
    : loadFallback()
}

/** Selects a persistent identity by its name. */
export type IdentityChoice =
  | string
  | {
      readonly name: string
      /** Encrypts the stored identity. */
      readonly passphrase?: string
      /** The secret from which the keys are derived, if this device does not have them yet. */
      readonly secret?: IdentitySecret
      /** The folder in which Node stores the identity. */
      readonly directory?: string
    }

export interface Identity {
  readonly id: PeerId
  /** The id as bytes. */
  readonly bytes: Uint8Array
  readonly key: IdentityKey
  /** Identifies this endpoint. It stays the same across reconnects, and changes with a reload. */
  readonly session: Uint8Array
  /** The session id, encoded as text. */
  readonly connectionId: string
  /**
   * The secret from which the session id is derived. It proves to the edge that the session belongs
   * to us.
   */
  readonly sessionSecret: Uint8Array
  /** Features derive their secrets from this key. Only a persistent identity has one. */
  readonly featureKey?: Uint8Array
  /**
   * Resolves to true if a current or past connection id of this identity belongs to this device. No
   * two devices get true for the same id. An ephemeral identity lacks this method, because it has
   * only one device.
   */
  readonly isOwnConnection?: ((connectionId: string) => Promise<boolean>) | undefined
}

/** An identity that this client uses until `release`. Several tabs may use the same identity. */
export interface IdentityInUse {
  readonly identity: Identity
  /** Undefined unless the identity is persistent. */
  readonly passes?: PassStore
  /** The identities that this one has replaced on this device. */
  readonly former?: readonly Identity[]
  /** Undefined unless the identity is persistent. */
  readonly lifecycle?: IdentityLifecycle
  /** `reason` is the error with which the client closes. */
  release(reason?: WaypostError): Promise<void>
}

export interface OpenIdentity extends IdentityInUse {
  /** Storage that has the same lifetime as the identity. */
  readonly storage: Storage
}

export interface IdentityLifecycle {
  /** Resolves when any tab has deleted or replaced the identity, or it has been evicted. */
  readonly ended: Promise<WaypostError>
  signOut(client: ManagedClient, options?: SignOutOptions): Promise<void>
  /**
   * Derives the next identity from a secret, and stores it in place of this one once `handOver` has
   * moved the user's documents to it. `next` can be passed to `connect()` as its `identity`.
   *
   * Other devices may have begun a replacement and never finished it. Pass their secrets as
   * `abandoned`, so that the next identity can reach the documents that they have already moved.
   */
  replace<Result>(
    secret: IdentitySecret,
    handOver: (next: OpenIdentity) => Promise<Result>,
    abandoned?: readonly string[],
  ): Promise<Result>
}

/** The extension points through which features take part in signing out. */
export interface SignOutHooks {
  /** Sends stored work now, instead of at its usual time. */
  flush?(): Promise<unknown>
  /**
   * Sends the receipts that this device owes. Signing out waits for them, but goes on if they
   * cannot be sent in time.
   */
  flushReceipts?(): Promise<unknown>
  /**
   * Describes the stored messages that have not left this device, if there are any. It is also
   * called after the client has closed.
   */
  describeUnsent?(getStorage: (feature: string) => Storage): Promise<string | undefined>
  /** Tells the edge that this device no longer has the identity. */
  leave?(): Promise<unknown>
}

/** The part of a client that signing out needs. */
export interface ManagedClient {
  readonly parts: { readonly network: string; readonly login?: Login | undefined }
  readonly isClosed: boolean
  readonly features: { readonly extensions: SignOutHooks } | undefined
  close(reason?: WaypostError): Promise<void>
}

/** Returns an ephemeral identity, which lasts as long as the client. */
export async function newIdentity(suite: Suite): Promise<IdentityInUse> {
  const seed = suite.random(SIZES.signatureSeed)
  const signer = await identityFromSeed(suite, seed, 'ephemeral')
  seed.fill(0)

  return { identity: await withSession(suite, signer), release: async () => {} }
}

/** Gives a key a new random session, which makes it the identity of one endpoint. */
export async function withSession(suite: Suite, { key, id }: Signer): Promise<Identity> {
  const sessionSecret = suite.random(SESSION_BYTES)
  const session = await deriveSessionId(suite.hash, id, sessionSecret)
  return {
    id: peerIdText(id),
    bytes: id,
    key,
    session,
    connectionId: toBase64url(session),
    sessionSecret,
  }
}
