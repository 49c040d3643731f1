// Runs the *fetches* with which we obtain keys from other members. It sends their requests, checks
// the answers, and stores the keys. epochs.ts and waiting-frames.ts decide which keys to fetch, and
// fetch.ts whom to ask.
//
// A room's keys form a *chain*, which advances by one *step* for each member that joins. A fetch
// asks for a key by its id, or for `CURRENT`: whichever key the room uses now. The answer is
// usually a *grant*: the secret of one step, from which we derive the later keys. It lists the
// chain's *holders*: the *founders* that were in the room when it began, and all who came later.

import type { Random } from '../../base/machine-interface.ts'
import { KeyChain } from './chain.ts'
import { hashFounders, presenceKey } from './crypto/schedule.ts'
import type { DecryptRequests } from './decrypt-requests.ts'
import type { Epochs } from './epochs.ts'
import type { Fetch } from './fetch.ts'
import type { RoomKeyEffect } from './host-interface.ts'
import type { KeyStore } from './key-store.ts'
import { FORMER_MEMBERS_MAX } from './limits.ts'
import type { MemberEntry, MemberTable } from './members.ts'
import { CURRENT, type KeyAnswer, type KeyGrant, type KeyRequest } from './messages.ts'
import type { MemberHash } from './types.ts'
import type { WaitingFrames } from './waiting-frames.ts'

interface KeyFetcherOptions {
  /** Identifies the room, and binds the keys to it. */
  readonly tag: Uint8Array
  readonly selfHash: MemberHash
  readonly random: Random
  readonly members: MemberTable
  readonly store: KeyStore
  readonly epochs: Epochs
  readonly frames: WaitingFrames
  emit(effect: RoomKeyEffect): void
}

export class KeyFetcher {
  readonly #options: KeyFetcherOptions
  /** Hands out the keys for received frames that are waiting to be decrypted. */
  readonly #decryptRequests: DecryptRequests

  constructor(options: KeyFetcherOptions, decryptRequests: DecryptRequests) {
    this.#options = options
    this.#decryptRequests = decryptRequests
  }

  get fetches(): Fetch[] {
    const { epochs, frames } = this.#options
    return [...epochs.fetches, ...frames.fetches]
  }

  /** Asks the next member for a fetch that is due. Returns false if there is nobody to ask. */
  sendRequest(fetch: Fetch, self: MemberEntry, nowMs: number): boolean {
    const { members, random, emit } = this.#options
    const to = fetch.next(self.slot, members.reachable(), random, nowMs)
    if (to === undefined) {
      return false
    }

    const { wanted, expectedFounders } = fetch.options
    const foundersHash = expectedFounders && hashFounders(expectedFounders)
    const message: KeyRequest = { kind: 'request', wanted, asker: self.hash, foundersHash }
    emit({ kind: 'sendRequest', to, message })

    return true
  }

  /**
   * Reports whether our request for a key has reached a member. If it has not, we stop waiting for
   * that member's answer.
   */
  onSettled(to: MemberHash, keyId: string, isDelivered: boolean): void {
    for (const fetch of this.#fetchesForKey(keyId)) {
      if (isDelivered) {
        fetch.onRequestDelivered()
      } else {
        fetch.endRequest(to)
      }
    }
  }

  /** Stops waiting for the answers of a member that cannot be reached. */
  endRequests(member: MemberHash): void {
    for (const fetch of this.fetches) {
      fetch.endRequest(member)
    }
  }

  onAnswer(from: MemberHash, answer: KeyAnswer, nowMs: number): void {
    const { emit } = this.#options
    const { wanted } = answer

    // We accept keys only from members that we have asked. Usually another one was just faster.
    const fetch = this.#fetchesForKey(wanted).find((candidate) => candidate.awaits(from))
    if (fetch === undefined) {
      return emit({ kind: 'drop', reason: 'stale' })
    }

    fetch.endRequest(from)

    const isAccepted =
      answer.kind === 'grant'
        ? this.#acceptGrant(from, answer, fetch, nowMs)
        : this.#acceptPresenceKey(answer.secret, wanted, nowMs)
    if (!isAccepted) {
      emit({ kind: 'drop', reason: 'not-a-key' })
    }

    this.#decryptRequests.onKeyAnswer(from, fetch, isAccepted, nowMs)
  }

  #fetchesForKey(keyId: string): Fetch[] {
    return this.fetches.filter(({ options }) => options.wanted === keyId)
  }

  /** Stores the separate key for members' presence. Returns false if it is not the wanted one. */
  #acceptPresenceKey(secret: Uint8Array, wanted: string, nowMs: number): boolean {
    const isWanted = presenceKey(secret).id === wanted
    if (isWanted) {
      this.#options.store.presenceKeys.add(secret, nowMs)
    }

    return isWanted
  }

  /** Checks the keys that a member has sent us, and stores them. Returns false if invalid. */
  #acceptGrant(from: MemberHash, grant: KeyGrant, fetch: Fetch, nowMs: number): boolean {
    const { members, store, epochs } = this.#options
    const { wanted, position } = fetch.options

    const chain = this.#verifyGrant(from, grant, fetch)
    if (chain === undefined) {
      return false
    }

    // The grant may not cover members that joined after the fetch's `position` in the room's log.
    // We advance the chain for each of them. `admit` skips those that are holders already.
    for (const memberHash of members.presentOrJoinedSince(position)) {
      chain.admit(memberHash)
    }

    // A newcomer also gets the keys under which the others have published their presence.
    if (wanted === CURRENT) {
      for (const secret of grant.olderPresenceSecrets) {
        store.presenceKeys.add(secret, nowMs)
      }
    }

    epochs.onFetched(store.add(chain, nowMs), fetch, nowMs)
    return true
  }

  /** Returns the chain that the grant describes, or undefined if we must not use it. */
  #verifyGrant(from: MemberHash, grant: KeyGrant, fetch: Fetch): KeyChain | undefined {
    const { tag, selfHash, members, epochs } = this.#options
    const { wanted, expectedFounders = [] } = fetch.options

    // The grant omits the founders if our request has guessed them correctly.
    const founders = grant.founders.length > 0 ? grant.founders : expectedFounders

    // Founders may have left since, so the list can be longer than the room. We refuse absurd ones.
    const plausibleFoundersMax = 2 * members.size + FORMER_MEMBERS_MAX
    if (founders.length > plausibleFoundersMax) {
      return undefined
    }

    const chain = KeyChain.from(tag, { ...grant, founders })
    if (chain === undefined) {
      return undefined
    }

    // The member that sent the secret must be listed as its holder, and we must be holders too.
    // Otherwise that member's departure would not make us replace the key.
    if (!chain.isHeldBy(from, grant.step) || !chain.isHeldBy(selfHash)) {
      return undefined
    }

    // The grant may begin after the key that we asked for. We then accept it only if the room uses
    // its chain.
    const hasWantedKey = chain.key(wanted) !== undefined
    return hasWantedKey || epochs.isCurrentOrAnnounced(chain, fetch) ? chain : undefined
  }
}
