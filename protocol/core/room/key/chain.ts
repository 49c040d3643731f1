// The room keys of one *epoch*, which is a series of keys that begins with a random secret. Each
// join advances the key by one *step*, with a one-way function, so that a new member cannot compute
// the earlier keys. For example:
//
//   step 0   The *founders*, Ada and Bob, are in the room when the epoch begins. Both hold key 0.
//   step 1   Cleo joins. Key 1 is derived from key 0, and its *holders* are Ada, Bob and Cleo.
//
// Members are identified by a hash that is new for each join.

import {
  derivePresenceSecret,
  type FrameKey,
  firstHoldersHash,
  hashFounders,
  nextHoldersHash,
  nextRoomKey,
  presenceKey,
  type RoomKey,
  roomKey,
} from './crypto/schedule.ts'
import { STEPS_MAX } from './limits.ts'

/** Everything that a member needs in order to compute the keys from `step` on. */
export interface ChainSeed {
  readonly founders: readonly string[]
  /** The members that have joined since the epoch began, in order. */
  readonly added: readonly string[]
  readonly step: number
  /** The epoch's secret after the first `step` joins in `added`. */
  readonly secret: Uint8Array
  readonly presenceSecret: Uint8Array
}

export class KeyChain {
  /** The key that encrypts the members' presence. It stays the same for the whole epoch. */
  readonly presence: FrameKey
  /** The hash of the list of founders. */
  readonly foundersHash: string
  readonly #founders: readonly string[]
  /** The members that joined after the epoch began, in order. Its length is the current step. */
  readonly #added: string[] = []
  /** The step from which each member holds the keys. Founders have step 0. */
  readonly #stepByHolder = new Map<string, number>()
  /** We have no keys from before this step. */
  readonly #firstStep: number
  /** One key for each step from `#firstStep` on. */
  readonly #keys: RoomKey[] = []
  readonly #stepByKeyId = new Map<string, number>()

  /** Starts a new epoch from a random secret. `roomTag` identifies the room in the keys' ids. */
  static create(roomTag: Uint8Array, secret: Uint8Array, founders: readonly string[]): KeyChain {
    const presenceSecret = derivePresenceSecret(secret)
    return new KeyChain(roomTag, { founders, added: [], step: 0, secret, presenceSecret })
  }

  /**
   * Returns undefined if the seed is malformed. The ids of the keys are computed from the list of
   * holders, so a seed with a false list yields keys that nobody else uses.
   */
  static from(roomTag: Uint8Array, seed: ChainSeed): KeyChain | undefined {
    const holders = [...seed.founders, ...seed.added]
    const hasDuplicates = new Set(holders).size < holders.length
    const isValid = seed.step <= seed.added.length && !hasDuplicates

    return isValid ? new KeyChain(roomTag, seed) : undefined
  }

  private constructor(roomTag: Uint8Array, seed: ChainSeed) {
    const { founders, added, step, secret, presenceSecret } = seed
    this.presence = presenceKey(presenceSecret)
    this.foundersHash = hashFounders(founders)
    this.#founders = founders
    this.#firstStep = step

    for (const founder of founders) {
      this.#stepByHolder.set(founder, 0)
    }

    // Each key's id depends on a running hash of all its holders. We lack the keys before the
    // seed's step, but must still add their holders to that hash.
    let holdersHash = firstHoldersHash(roomTag, this.presence.id, this.foundersHash)
    for (const member of added.slice(0, step)) {
      holdersHash = nextHoldersHash(holdersHash, member)
      this.#addHolder(member)
    }

    this.#addKey(roomKey(secret, holdersHash))

    for (const member of added.slice(step)) {
      this.admit(member)
    }
  }

  /** The key that all holders have. */
  get newest(): RoomKey {
    return this.#keys.at(-1) as RoomKey
  }

  get isFull(): boolean {
    return this.#added.length >= STEPS_MAX
  }

  holders(): Iterable<string> {
    return this.#stepByHolder.keys()
  }

  /** True if the member may have the key of the given step, which is the newest by default. */
  isHeldBy(member: string, step = this.#added.length): boolean {
    const ownStep = this.#stepByHolder.get(member)
    return ownStep !== undefined && ownStep <= step
  }

  key(id: string): RoomKey | undefined {
    const step = this.#stepByKeyId.get(id)
    return step === undefined ? undefined : this.#keys[step - this.#firstStep]
  }

  /**
   * Advances the key for a new member. Does nothing if the member is already a holder, or if the
   * chain is full, in which case a new epoch must begin before anyone sends again.
   */
  admit(member: string): void {
    if (this.isHeldBy(member) || this.isFull) {
      return
    }

    this.#addHolder(member)
    this.#addKey(nextRoomKey(this.newest, member))
  }

  /**
   * Returns the seed from which a member can compute its keys, up to the one with the given id. It
   * contains nothing from before the member's own step. Returns undefined if we lack that key, or
   * if the member does not hold it.
   */
  seedFor(member: string, keyId: string): ChainSeed | undefined {
    const lastStep = this.#stepByKeyId.get(keyId)
    if (lastStep === undefined || !this.isHeldBy(member, lastStep)) {
      return undefined
    }

    // If we joined later than the member, we can supply only the keys from our own step on.
    const memberStep = this.#stepByHolder.get(member) as number
    const step = Math.max(memberStep, this.#firstStep)
    const key = this.#keys[step - this.#firstStep] as RoomKey

    return {
      founders: this.#founders,
      added: this.#added.slice(0, lastStep),
      step,
      secret: key.secret.slice(),
      presenceSecret: this.presence.secret.slice(),
    }
  }

  /** Overwrites all secrets with zeros. */
  erase(): void {
    for (const { secret } of [...this.#keys, this.presence]) {
      secret.fill(0)
    }

    this.#stepByKeyId.clear()
  }

  #addHolder(member: string): void {
    this.#added.push(member)
    this.#stepByHolder.set(member, this.#added.length)
  }

  #addKey(key: RoomKey): void {
    this.#keys.push(key)
    this.#stepByKeyId.set(key.id, this.#added.length)
  }
}
