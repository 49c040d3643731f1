// Issues this user's private address, and stores the secrets behind it.
//
// A private message travels through three other peers, the hops. An address holds all that a sender
// needs: our *delivery hop*, which is the last of the three, a public key to encrypt to (a
// *prekey*), and the mailbox and *access key* with which to leave a message while we are offline.

import { decodeCbor, encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import { DAY_MS } from '../../../protocol/core/base/units.ts'
import { type KemKeyPair, SIZES } from '../../../protocol/core/crypto/suite.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { PrivateAddress } from '../../../protocol/experimental/private/address.ts'
import { privateMailboxId } from '../../../protocol/experimental/private/crypto/mailbox-id.ts'
import { MAILBOX_SALT_BYTES } from '../../../protocol/experimental/private/frames.ts'
import { ADDRESS_DAYS } from '../../../protocol/experimental/private/limits.ts'
import { MAIL_PREKEY_ROTATION_MS, MAIL_TTL_MS } from '../../../protocol/mail/limits.ts'
import type { FeatureHost } from '../../host/index.ts'

const STORAGE_KEY = 'own'
const ADDRESS_LIFETIME_MS = ADDRESS_DAYS * DAY_MS
/** A prekey is retained until every address with it has expired, and all mail sent to those. */
const PREKEY_RETENTION_MS = MAIL_PREKEY_ROTATION_MS + ADDRESS_LIFETIME_MS + MAIL_TTL_MS

interface StoredState {
  readonly salt: Uint8Array
  readonly accessKey: Uint8Array
  /** The seeds from which we derive our prekeys, newest first. */
  readonly prekeys: readonly { readonly seed: Uint8Array; readonly madeAtMs: number }[]
  readonly ranking: readonly PeerId[]
  /** The expiry of the last address that we issued, in seconds since 1970. */
  readonly endSeconds: number
}

interface AddressChanges {
  /** The delivery hop that we use now. Without it, the address keeps the one that it has. */
  readonly deliveryHop?: PeerId | undefined
  /** Replaces the access key, so that our mailbox stops accepting earlier addresses. */
  readonly renew?: boolean
}

export class OwnAddress {
  readonly #host: FeatureHost
  /** Runs one change at a time, because each builds on the stored state. */
  readonly #changes = new SerialQueue()
  #stored: StoredState
  #keyPairs: readonly KemKeyPair[] = []
  #current: PrivateAddress | undefined

  private constructor(host: FeatureHost, stored: StoredState) {
    this.#host = host
    this.#stored = stored
  }

  static async open(host: FeatureHost): Promise<OwnAddress> {
    const bytes = await host.storage.get(STORAGE_KEY)
    const stored = bytes === undefined ? createState(host) : (decodeCbor(bytes)[0] as StoredState)

    const ownAddress = new OwnAddress(host, stored)
    await ownAddress.#rotatePrekeys(Date.now())
    return ownAddress
  }

  /** Undefined until we have a delivery hop. */
  get current(): PrivateAddress | undefined {
    return this.#current
  }

  /** The prekeys with which we open messages, newest first. */
  get keyPairs(): readonly KemKeyPair[] {
    return this.#keyPairs
  }

  /** Together with our peer id, this determines the id of our mailbox. */
  get mailboxSalt(): Uint8Array {
    return this.#stored.salt
  }

  get accessKey(): Uint8Array {
    return this.#stored.accessKey
  }

  /** Our order of preference among hops, which keeps our route the same across reloads. */
  get hopRanking(): readonly PeerId[] {
    return this.#stored.ranking
  }

  /** Does nothing if given the very array that is already saved. */
  saveHopRanking(ranking: readonly PeerId[]): Promise<void> {
    return this.#changes.run(async () => {
      if (ranking !== this.#stored.ranking) {
        await this.#save({ ranking })
      }
    })
  }

  /**
   * Issues a new address if the delivery hop has changed, if `renew` is set, or if the current
   * address is a day old. The secrets are stored before the address is used.
   */
  update(nowMs: number, changes: AddressChanges): Promise<void> {
    return this.#changes.run(async () => {
      const { deliveryHop = this.#current?.deliveryHop, renew = false } = changes
      if (renew) {
        await this.#save({ accessKey: this.#host.suite.random(SIZES.hash) })
      }

      if (deliveryHop !== undefined && (renew || !this.#isUpToDate(deliveryHop, nowMs))) {
        await this.#rotatePrekeys(nowMs)
        await this.#issue(deliveryHop, nowMs)
      }
    })
  }

  #isUpToDate(deliveryHop: PeerId, nowMs: number): boolean {
    if (this.#current?.deliveryHop !== deliveryHop) {
      return false
    }

    const issuedAtMs = this.#current.expiresAtSeconds * 1_000 - ADDRESS_LIFETIME_MS
    return nowMs - issuedAtMs <= DAY_MS
  }

  /** Drops the prekeys that nobody can use any more, and adds one if the newest is too old. */
  async #rotatePrekeys(nowMs: number): Promise<void> {
    const { suite } = this.#host
    const seeds = this.#stored.prekeys.filter(
      ({ madeAtMs }) => nowMs - madeAtMs < PREKEY_RETENTION_MS,
    )

    const [newest] = seeds
    if (newest === undefined || nowMs - newest.madeAtMs > MAIL_PREKEY_ROTATION_MS) {
      seeds.unshift({ seed: suite.random(SIZES.kemSeed), madeAtMs: nowMs })
    }

    await this.#save({ prekeys: seeds })
    this.#keyPairs = await Promise.all(seeds.map(({ seed }) => suite.kem.keyPair(seed)))
  }

  async #issue(deliveryHop: PeerId, nowMs: number): Promise<void> {
    const { suite, self } = this.#host

    // Contacts recognize the newer of two addresses by its later expiry, so the expiry must
    // increase even if we issue two addresses within a second.
    const usualExpirySeconds = Math.floor((nowMs + ADDRESS_LIFETIME_MS) / 1_000)
    const expiresAtSeconds = Math.max(usualExpirySeconds, this.#stored.endSeconds + 1)
    await this.#save({ endSeconds: expiresAtSeconds })

    this.#current = {
      id: self.id,
      mailbox: await privateMailboxId(suite.hash, self.bytes, this.mailboxSalt),
      accessKey: this.accessKey,
      deliveryHop,
      prekey: (this.#keyPairs[0] as KemKeyPair).publicKey,
      expiresAtSeconds,
    }
  }

  async #save(changes: Partial<StoredState>): Promise<void> {
    const stored = { ...this.#stored, ...changes }
    await this.#host.storage.commit(new Map([[STORAGE_KEY, encodeCbor([stored], 'state')]]))
    this.#stored = stored
  }
}

function createState({ suite }: FeatureHost): StoredState {
  return {
    salt: suite.random(MAILBOX_SALT_BYTES),
    accessKey: suite.random(SIZES.hash),
    prekeys: [],
    ranking: [],
    endSeconds: 0,
  }
}
