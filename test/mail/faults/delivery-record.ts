// Records the messages between peers that are killed at random. The record reports a fault if a
// message that `send()` confirmed never arrives, if a message arrives twice without a valid reason,
// or if it arrives out of order.
//
// A message may arrive again after a restart if the peer was killed while the handler ran, or
// before the handler's completion was stored. The message must not arrive again if the peer has
// since received a later message from the same sender, or if the sender got a `read` receipt.

import type { PersonSays } from '../support/person.ts'

/** Which run of the recipient's process received a message, and when the handler finished. */
interface Heard {
  readonly life: number
  handledAtMs: number | undefined
}

class Conversation {
  readonly sending = new Set<number>()
  readonly sent = new Map<number, string>()
  readonly heard = new Map<number, Heard>()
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
  note(person: string, life: number, said: PersonSays): void {
    switch (said.kind) {
      case 'sending':
        this.counts.sending++
        this.#of(person, said.peer).sending.add(said.n)
        return

      case 'sent':
        this.counts.sent++

        if (said.via !== 'mailbox') {
          this.faults.push(`message ${said.n} was sent via ${said.via} instead of the mailbox`)
        }

        this.#of(person, said.peer).sent.set(said.n, said.id)
        return

      case 'failed':
        this.faults.push(`sending ${said.n} failed: ${said.code}`)
        return

      case 'read':
        this.#of(person, said.peer).read.add(said.id)
        return

      case 'heard':
        return this.#hear(person, life, said)

      case 'handled': {
        const heard = this.#of(said.peer, person).heard.get(said.n)
        if (heard !== undefined) {
          heard.handledAtMs = said.atMs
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
    return Math.max(-1, ...this.#of(from, to).sending) + 1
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

  #of(from: string, to: string): Conversation {
    const key = `${from.slice(0, 6)} to ${to.slice(0, 6)}`
    const known = this.#conversations.get(key) ?? new Conversation()
    this.#conversations.set(key, known)

    return known
  }

  #hear(
    person: string,
    life: number,
    said: Extract<PersonSays, { kind: 'heard' | 'handled' }>,
  ): void {
    const { peer, n } = said
    const talk = this.#of(peer, person)
    const what = `${n} of ${peer.slice(0, 6)} to ${person.slice(0, 6)}, received in run ${life},`

    if (!talk.sending.has(n)) {
      this.faults.push(`${what} was never sent`)
    }

    const before = talk.heard.get(n)
    if (before === undefined) {
      this.counts.heard++

      if (n <= talk.last) {
        this.faults.push(`${what} came after ${talk.last}`)
      }

      talk.last = Math.max(talk.last, n)
    } else {
      this.#again(talk, before, life, said, `${what} and earlier in run ${before.life},`)
      if (before.handledAtMs !== undefined) {
        this.#againThoughHandled(person, before.life, before.handledAtMs)
      }
    }

    const last = talk.lastIn.get(life) ?? -1
    if (n <= last) {
      this.faults.push(`${what} came after ${last} in the same run`)
    }

    talk.lastIn.set(life, n)
    talk.heard.set(n, { life, handledAtMs: undefined })
  }

  #again(
    { lastIn, read }: Conversation,
    before: Heard,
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
      this.faults.push(`${what} had already been reported as read`)
    }
  }

  #againThoughHandled(person: string, life: number, handledAtMs: number): void {
    this.counts.againThoughHandled++
    const endMs = this.#endsMs.get(person)?.[life] ?? 0
    this.counts.longestToNoteMs = Math.max(this.counts.longestToNoteMs, endMs - handledAtMs)
  }
}
