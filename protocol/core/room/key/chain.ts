// The room keys of one *epoch*, which is a series of keys that begins with a random secret. That
// secret goes to the epoch's *founders*: the members that are in the room at the time. Each later
// join advances the key by one *step*, with a one-way function. A member holds the keys from its
// own step on, and cannot compute earlier ones.
//
// A *holder* is a member that may have a key: a founder, or a member that was added at some step.
// Members are identified by their *member hashes*, which are new for each join. Presence has a
// separate key, which stays the same for the whole epoch.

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
import type { KeyGrant } from './messages.ts'

/** Everything that a member needs in order to compute the keys from `step` on. */
export type ChainSeed = Pick<KeyGrant, 'founders' | 'added' | 'step' | 'secret' | 'presenceSecret'>

export class KeyChain {
  /** The key that encrypts the members' presence during this epoch. */
  readonly presence: FrameKey
  /** The hash of the list of founders. */
  readonly foundersHash: string
  readonly #founders: readonly string[]
  /** The members that joined after the epoch began, in order. Each one caused one step. */
  readonly #added: string[] = []
  /** The step from which each member holds the keys. Founders have step 0. */
  readonly #stepByHolder = new Map<string, number>()
  /** We have no keys from before this step. */
  readonly #firstStep: number
  /** One key for each step from `#firstStep` on. */
  readonly #keys: RoomKey[] = []
  readonly #stepByKeyId = new Map<string, number>()

  /** Starts a new epoch from a random secret. */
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

  /** Advances the key for a member, unless that member is already a holder. */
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
    const memberStep = this.#stepByHolder.get(member) ?? lastStep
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
