// Records the messages between peers that are killed at random. The record reports a fault if a
// message that `send()` confirmed never arrives, if a message arrives twice without a valid reason,
// or if it arrives out of order.
//
// A message may arrive again after a restart if the peer was killed while the handler ran, or
// before the handler's completion was stored. The message must not arrive again if the peer has
// since received a later message from the same sender, or if the sender got a `handled` receipt.

import type { PersonEvent } from '../support/person.ts'

/** Which run of the recipient's process received a message, and when the handler finished. */
interface Reception {
  readonly life: number
  handledAtMs: number | undefined
}

class Conversation {
  readonly sending = new Set<number>()
  readonly sent = new Map<number, string>()
  readonly heard = new Map<number, Reception>()
  readonly read = new Set<string>()
  /** The highest message number received, overall and in each run of the recipient's process. */
  last = -1
  readonly lastIn = new Map<number, number>()
}

export class MailRecord {
  readonly faults: string[] = []
  readonly counts = {
    sending: 0,
    sent: 0,
    heard: 0,
    again: 0,
    againThoughHandled: 0,
    longestToNoteMs: 0,
  }
  readonly #conversations = new Map<string, Conversation>()
  /** The times at which each client's processes ended. */
  readonly #endsMs = new Map<string, number[]>()

  /** Records an event from a client. `life` counts the runs of its process, starting at 0. */
  note(person: string, life: number, event: PersonEvent): void {
    switch (event.kind) {
      case 'sending':
        this.counts.sending++
        this.#conversation(person, event.peer).sending.add(event.n)
        return

      case 'sent':
        this.counts.sent++

        if (event.via !== 'mailbox') {
          this.faults.push(`message ${event.n} was sent via ${event.via} instead of the mailbox`)
        }

        this.#conversation(person, event.peer).sent.set(event.n, event.id)
        return

      case 'failed':
        this.faults.push(`sending ${event.n} failed: ${event.code}`)
        return

      case 'receipt':
        this.#conversation(person, event.peer).read.add(event.id)
        return

      case 'heard':
        return this.#onReceived(person, life, event)

      case 'handled': {
        const heard = this.#conversation(event.peer, person).heard.get(event.n)
        if (heard !== undefined) {
          heard.handledAtMs = event.atMs
        }
      }
    }
  }

  killed(person: string): void {
    const ends = this.#endsMs.get(person) ?? []
    ends.push(Date.now())
    this.#endsMs.set(person, ends)
  }

  next(from: string, to: string): number {
    return Math.max(-1, ...this.#conversation(from, to).sending) + 1
  }

  get isAllHeard(): boolean {
    return [...this.#conversations.values()].every(({ sent, heard }) =>
      [...sent.keys()].every((n) => heard.get(n)?.handledAtMs !== undefined),
    )
  }

  close(): void {
    for (const [who, { sent, heard }] of this.#conversations) {
      for (const n of sent.keys()) {
        if (!heard.has(n)) {
          this.faults.push(`${n} of ${who} was sent but never received`)
        }
      }
    }
  }

  #conversation(from: string, to: string): Conversation {
    const key = `${from.slice(0, 6)} to ${to.slice(0, 6)}`
    const known = this.#conversations.get(key) ?? new Conversation()
    this.#conversations.set(key, known)

    return known
  }

  #onReceived(
    person: string,
    life: number,
    event: Extract<PersonEvent, { kind: 'heard' | 'handled' }>,
  ): void {
    const { peer, n } = event
    const conversation = this.#conversation(peer, person)
    const what = `${n} of ${peer.slice(0, 6)} to ${person.slice(0, 6)}, received in run ${life},`

    if (!conversation.sending.has(n)) {
      this.faults.push(`${what} was never sent`)
    }

    const before = conversation.heard.get(n)
    if (before === undefined) {
      this.counts.heard++

      if (n <= conversation.last) {
        this.faults.push(`${what} came after ${conversation.last}`)
      }

      conversation.last = Math.max(conversation.last, n)
    } else {
      this.#checkDuplicate(
        conversation,
        before,
        life,
        event,
        `${what} and earlier in run ${before.life},`,
      )
      if (before.handledAtMs !== undefined) {
        this.#countHandledDuplicate(person, before.life, before.handledAtMs)
      }
    }

    const last = conversation.lastIn.get(life) ?? -1
    if (n <= last) {
      this.faults.push(`${what} came after ${last} in the same run`)
    }

    conversation.lastIn.set(life, n)
    conversation.heard.set(n, { life, handledAtMs: undefined })
  }

  #checkDuplicate(
    { lastIn, read }: Conversation,
    before: Reception,
    life: number,
    { n, id }: { readonly n: number; readonly id: string },
    what: string,
  ): void {
    this.counts.again++

    if (before.life === life) {
      this.faults.push(`${what} arrived twice in the same run`)
    }

    for (const [between, last] of lastIn) {
      if (between > before.life && between < life && last > n) {
        this.faults.push(`${what} was skipped in run ${between}`)
      }
    }

    if (read.has(id)) {
      this.faults.push(`${what} had already been reported as handled`)
    }
  }

  #countHandledDuplicate(person: string, life: number, handledAtMs: number): void {
    this.counts.againThoughHandled++
    const endMs = this.#endsMs.get(person)?.[life] ?? 0
    this.counts.longestToNoteMs = Math.max(this.counts.longestToNoteMs, endMs - handledAtMs)
  }
}
