// The keys of one epoch. The epoch's founders hold its first key, and each member that joins later
// advances the key by one step. A member holds the keys from its own step on.

import {
  type FrameKey,
  firstHoldersHash,
  listHash,
  nextHoldersHash,
  nextRoomKey,
  presenceKey,
  presenceSecret,
  type RoomKey,
  roomKey,
} from './crypto/schedule.ts'
import { STEPS_MAX } from './limits.ts'
import type { KeyGrant } from './messages.ts'

/** What one member needs to tell another, so that it can compute the keys from `step` on. */
export type ChainSeed = Pick<KeyGrant, 'founders' | 'added' | 'step' | 'secret' | 'presence'>

export class KeyChain {
  readonly presence: FrameKey
  readonly listHash: string
  readonly #founders: readonly string[]
  readonly #added: string[] = []
  /** The step from which each member holds the keys. Founders have step 0. */
  readonly #stepOfHolder = new Map<string, number>()
  /** We have no keys from before this step. */
  readonly #firstStep: number
  readonly #keys: RoomKey[] = []
  readonly #stepOfKey = new Map<string, number>()

  /** Starts a new epoch from a random secret. */
  static found(tag: Uint8Array, secret: Uint8Array, founders: readonly string[]): KeyChain {
    const presence = presenceSecret(secret)
    return new KeyChain(tag, { founders, added: [], step: 0, secret, presence })
  }

  /**
   * Returns undefined if the seed is malformed. The ids of the keys are computed from the list of
   * holders, so a seed with a false list yields keys that nobody else uses.
   */
  static from(tag: Uint8Array, seed: ChainSeed): KeyChain | undefined {
    const holders = [...seed.founders, ...seed.added]
    const isValid = seed.step <= seed.added.length && new Set(holders).size === holders.length

    return isValid ? new KeyChain(tag, seed) : undefined
  }

  private constructor(tag: Uint8Array, { founders, added, step, secret, presence }: ChainSeed) {
    this.presence = presenceKey(presence)
    this.listHash = listHash(founders)
    this.#founders = founders
    this.#firstStep = step

    for (const founder of founders) {
      this.#stepOfHolder.set(founder, 0)
    }

    let holdersHash = firstHoldersHash(tag, this.presence.id, this.listHash)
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
    return this.#stepOfHolder.keys()
  }

  /** True if the member may have the key of the given step, which is the newest by default. */
  isHeldBy(member: string, step = this.#added.length): boolean {
    const ownStep = this.#stepOfHolder.get(member)
    return ownStep !== undefined && ownStep <= step
  }

  key(id: string): RoomKey | undefined {
    const step = this.#stepOfKey.get(id)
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
    const lastStep = this.#stepOfKey.get(keyId)
    if (lastStep === undefined || !this.isHeldBy(member, lastStep)) {
      return undefined
    }

    const step = Math.max(this.#stepOfHolder.get(member) ?? lastStep, this.#firstStep)
    return {
      founders: this.#founders,
      added: this.#added.slice(0, lastStep),
      step,
      secret: (this.#keys[step - this.#firstStep] as RoomKey).secret.slice(),
      presence: this.presence.secret.slice(),
    }
  }

  erase(): void {
    for (const { secret } of [...this.#keys, this.presence]) {
      secret.fill(0)
    }

    this.#stepOfKey.clear()
  }

  #addHolder(member: string): void {
    this.#added.push(member)
    this.#stepOfHolder.set(member, this.#added.length)
  }

  #addKey(key: RoomKey): void {
    this.#keys.push(key)
    this.#stepOfKey.set(key.id, this.#added.length)
  }
}
