// Decides whether a peer that joins with a password may enter a room.
//
// The edge does not know the password, so the members that were there first define it. Each member
// presents a proof in its credentials, and the machine's host (client/core/room/password-filter.ts)
// tells us whether that proof matches our own password. We enter if the oldest member has our
// password, or if we are the first. We are refused if no earlier member has it.
//
// Otherwise the roster is ambiguous. The oldest member may be an intruder who wants to lock the
// others out. Or the members with our password may be newcomers that are about to be refused
// themselves. So we ask them, and enter once one confirms that it is inside. After we have entered,
// no other member's password can make us leave.
//
// The proof in the credentials can be replayed by someone who has stolen a former member's
// identity. So before a link carries anything, its two ends exchange link proofs, which cannot be
// older than the receiver's join. They travel alongside the link's handshake, and add no delay.

import type { Machine } from '../../base/machine-interface.ts'

/**
 * The type bytes of the signals that members exchange through the room. With `question`, a newcomer
 * asks whether a member is inside, and `confirmation` says that it is. `linkRequest` and
 * `linkAnswer` carry a link proof, which the host must check before it reports the signal.
 */
export const PASSWORD_SIGNAL = {
  question: 0x44,
  confirmation: 0x45,
  linkRequest: 0x47,
  linkAnswer: 0x48,
} as const
export type PasswordSignal = keyof typeof PASSWORD_SIGNAL

/** How long we wait for a confirmation before we conclude that our password is wrong. */
export const CONFIRMATION_WAIT_MS = 10_000

/** A room may lose signals, and members may be frozen, so we ask a few others at this interval. */
export const QUESTION_INTERVAL_MS = 1_000
const QUESTIONS_PER_ROUND = 4

/** The shortest interval between two equal signals to one member, which protects our rate limit. */
const SIGNAL_INTERVAL_MS = 500

/** Members are identified by their connection ids. */
export interface PasswordMember {
  readonly member: string
  readonly hasOurPassword: boolean
  readonly joinPosition: number
  /**
   * False while the member is reconnecting. We then ignore it in our decision, because it could not
   * answer a question.
   */
  readonly isPresent: boolean
}

export type PasswordInput =
  /** A member has joined, or its entry has changed. */
  | ({ readonly kind: 'memberChanged' } & PasswordMember)
  | { readonly kind: 'departed'; readonly member: string }
  /** The edge has accepted our socket, and has told us about all members. */
  | { readonly kind: 'connected'; readonly joinPosition: number }
  /** Our socket is lost. */
  | { readonly kind: 'interrupted' }
  | { readonly kind: 'signal'; readonly from: string; readonly signal: PasswordSignal }
  /** A link to the member is being set up or used, although we lack its link proof. */
  | { readonly kind: 'linkWanted'; readonly member: string }
  | { readonly kind: 'wake' }

export type PasswordEffect =
  /** We may enter. `isRejoin` is true if we were inside before our socket was lost. */
  | { readonly kind: 'enter'; readonly isRejoin: boolean }
  /** Our password is not the room's. */
  | { readonly kind: 'refuse' }
  | { readonly kind: 'signal'; readonly to: string; readonly signal: PasswordSignal }

type State =
  | { readonly kind: 'offline' | 'inside' | 'refused' }
  | {
      readonly kind: 'deciding'
      readonly joinPosition: number
      /** When we are refused, unless a member has confirmed by then. */
      readonly endsAtMs: number
      /** When the next round of questions is due. */
      askAtMs: number
    }

export class PasswordMachine implements Machine<PasswordInput, PasswordEffect> {
  readonly #members = new Map<string, PasswordMember>()
  /** For each member, when we last sent it each signal. */
  readonly #sentAtMs = new Map<string, Partial<Record<PasswordSignal, number>>>()
  /** The members that have sent us a valid link proof. */
  readonly #provenMembers = new Set<string>()
  #state: State = { kind: 'offline' }
  #questionsAsked = 0

  get wakeAtMs(): number | undefined {
    const state = this.#state
    return state.kind === 'deciding' ? Math.min(state.askAtMs, state.endsAtMs) : undefined
  }

  /** True if a link to the member may carry frames. */
  permitsLink(member: string): boolean {
    return this.#provenMembers.has(member)
  }

  receive(input: PasswordInput, nowMs: number): readonly PasswordEffect[] {
    switch (input.kind) {
      case 'memberChanged':
        this.#members.set(input.member, input)
        return this.#decide(nowMs)

      case 'departed':
        this.#members.delete(input.member)
        this.#sentAtMs.delete(input.member)
        this.#provenMembers.delete(input.member)
        return this.#decide(nowMs)

      case 'connected':
        return this.#onConnected(input.joinPosition, nowMs)

      case 'interrupted':
        if (this.#state.kind === 'deciding') {
          this.#state = { kind: 'offline' }
        }
        return []

      case 'linkWanted':
        return this.#send(input.member, 'linkRequest', nowMs)

      case 'signal':
        return this.#receiveSignal(input.from, input.signal, nowMs)

      case 'wake':
        return this.#decide(nowMs)
    }
  }

  #onConnected(joinPosition: number, nowMs: number): PasswordEffect[] {
    if (this.#state.kind === 'inside') {
      return [{ kind: 'enter', isRejoin: true }]
    }

    if (this.#state.kind !== 'refused') {
      const endsAtMs = nowMs + CONFIRMATION_WAIT_MS
      this.#state = { kind: 'deciding', joinPosition, endsAtMs, askAtMs: nowMs }
    }

    return this.#decide(nowMs)
  }

  #receiveSignal(from: string, signal: PasswordSignal, nowMs: number): PasswordEffect[] {
    if (!this.#members.get(from)?.hasOurPassword) {
      return []
    }

    switch (signal) {
      case 'question':
        return this.#state.kind === 'inside' ? this.#send(from, 'confirmation', nowMs) : []
      case 'confirmation':
        return this.#state.kind === 'deciding' ? this.#enter() : []
      case 'linkRequest':
        this.#provenMembers.add(from)
        return this.#send(from, 'linkAnswer', nowMs)
      case 'linkAnswer':
        this.#provenMembers.add(from)
        return []
    }
  }

  /** Sends a signal, unless the member has another password or has just been sent the same one. */
  #send(to: string, signal: PasswordSignal, nowMs: number): PasswordEffect[] {
    const sentAtMs = this.#sentAtMs.get(to)
    const lastSentAtMs = sentAtMs?.[signal]
    const isTooSoon = lastSentAtMs !== undefined && nowMs < lastSentAtMs + SIGNAL_INTERVAL_MS
    if (isTooSoon || !this.#members.get(to)?.hasOurPassword) {
      return []
    }

    this.#sentAtMs.set(to, { ...sentAtMs, [signal]: nowMs })
    return [{ kind: 'signal', to, signal }]
  }

  /** Enters, gives up, or asks the next round of questions, by the rules in the header. */
  #decide(nowMs: number): PasswordEffect[] {
    const state = this.#state
    if (state.kind !== 'deciding') {
      return []
    }

    const earlier = [...this.#members.values()]
      .filter(({ isPresent, joinPosition }) => isPresent && joinPosition < state.joinPosition)
      .sort((a, b) => a.joinPosition - b.joinPosition)
    const [oldest] = earlier
    if (oldest === undefined || oldest.hasOurPassword) {
      return this.#enter()
    }

    // The oldest member has another password, so an earlier member with ours must confirm.
    const membersWithPassword = earlier.filter(({ hasOurPassword }) => hasOurPassword)
    if (membersWithPassword.length === 0 || nowMs >= state.endsAtMs) {
      this.#state = { kind: 'refused' }
      return [{ kind: 'refuse' }]
    }

    if (nowMs < state.askAtMs) {
      return []
    }

    state.askAtMs = nowMs + QUESTION_INTERVAL_MS
    return this.#askNext(membersWithPassword)
  }

  /** Asks a few members whether they are inside, continuing where the previous round stopped. */
  #askNext(membersWithPassword: readonly PasswordMember[]): PasswordEffect[] {
    const start = this.#questionsAsked % membersWithPassword.length
    const rotated = [...membersWithPassword.slice(start), ...membersWithPassword.slice(0, start)]
    const asked = rotated.slice(0, QUESTIONS_PER_ROUND)
    this.#questionsAsked += asked.length

    return asked.map(({ member }) => ({ kind: 'signal', to: member, signal: 'question' }))
  }

  #enter(): PasswordEffect[] {
    this.#state = { kind: 'inside' }
    return [{ kind: 'enter', isRejoin: false }]
  }
}
