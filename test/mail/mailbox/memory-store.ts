// In-memory versions of a mailbox's stores, for tests and simulations. They pass the same
// compliance suite (store-compliance.ts) as the SQLite stores.

import { toMapKey } from '../../../protocol/core/base/formats/encoding.ts'
import type { Metrics } from '../../../protocol/core/edge/metrics.ts'
import type {
  AccessRules,
  OwnerStore,
  PrekeyDraw,
} from '../../../protocol/mail/mailbox/owner-store.ts'
import type {
  EnvelopeEntry,
  EnvelopeStore,
  StoredEnvelope,
} from '../../../protocol/mail/mailbox/types.ts'

export class MemoryEnvelopeStore implements EnvelopeStore {
  readonly #envelopes = new Map<string, StoredEnvelope>()
  readonly #seqs = new Set<number>()
  #counts: Metrics | undefined

  load(): Iterable<EnvelopeEntry> {
    const heads = [...this.#envelopes.values()].map(({ envelope: _, ...head }) => head)
    return heads.sort((a, b) => a.seq - b.seq)
  }

  insert(stored: StoredEnvelope): void {
    if (this.#seqs.has(stored.seq) || this.#envelopes.has(toMapKey(stored.id))) {
      throw new Error('an envelope with this seq or id is already stored')
    }

    const [id, envelope] = [stored.id.slice(), stored.envelope.slice()]
    this.#envelopes.set(toMapKey(id), { ...stored, id, envelope })
    this.#seqs.add(stored.seq)
  }

  remove(heads: readonly EnvelopeEntry[], counts: Metrics): void {
    if (heads.length > 0) {
      this.#counts = counts
    }

    for (const { id } of heads) {
      const stored = this.#envelopes.get(toMapKey(id))
      if (stored !== undefined) {
        this.#seqs.delete(stored.seq)
      }

      this.#envelopes.delete(toMapKey(id))
    }
  }

  counts(): Metrics | undefined {
    return this.#counts
  }

  envelope({ id }: EnvelopeEntry): Uint8Array | undefined {
    return this.#envelopes.get(toMapKey(id))?.envelope.slice()
  }
}

interface Publication {
  readonly head: Uint8Array
  readonly oneTime: Uint8Array[]
}

export class MemoryOwnerStore implements OwnerStore {
  #opened = false
  #access: AccessRules = { keys: [], strangers: true }
  #draws: readonly PrekeyDraw[] = []
  #newest: Publication | undefined
  #before: Publication | undefined

  get opened(): boolean {
    return this.#opened
  }

  open(): void {
    this.#opened = true
  }

  access(): AccessRules {
    return this.#access
  }

  setAccess({ keys, strangers }: AccessRules): void {
    this.#access = { keys: keys.map((key) => key.slice()), strangers }
  }

  newestHead(): Uint8Array | undefined {
    return this.#newest?.head
  }

  publish(head: Uint8Array, oneTime: readonly Uint8Array[], keepsPrevious: boolean): void {
    this.#before = keepsPrevious ? this.#newest : undefined
    this.#newest = { head: head.slice(), oneTime: oneTime.map((bytes) => bytes.slice()) }
    this.#draws = []
  }

  draws(): readonly PrekeyDraw[] {
    return this.#draws
  }

  drawOneTime(
    draw: PrekeyDraw,
  ): { readonly head: Uint8Array; readonly oneTime: Uint8Array } | undefined {
    for (const publication of [this.#before, this.#newest]) {
      const oneTime = publication?.oneTime.shift()
      if (publication === undefined || oneTime === undefined) {
        continue
      }

      this.#draws = [...this.#draws, draw]
      return { head: publication.head, oneTime }
    }

    return undefined
  }

  get oneTimeLeft(): number {
    return (this.#before?.oneTime.length ?? 0) + (this.#newest?.oneTime.length ?? 0)
  }
}
