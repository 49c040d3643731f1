// The Bookkeeper service that stores a network's blacklist. protocol/admin/blacklist/machine.ts decides who is listed, and for how long.

import { eq } from 'drizzle-orm'
import { BlacklistMachine } from '../../../protocol/admin/blacklist/machine.ts'
import type { OffenceReport } from '../../../protocol/admin/blacklist/offences.ts'
import type {
  AdminTerms,
  BlacklistEffect,
  BlacklistInput,
  BlacklistService,
  ListedPeers,
  Listing,
} from '../../../protocol/admin/blacklist/types.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { Tables } from '../../core/tables.ts'
import { migrations } from './migrations/index.ts'
import { offenders, published } from './schema.ts'

const NEVER_USED: ListedPeers = { version: '', peers: [] }

export class Blacklist implements BlacklistService {
  readonly #tables: Tables
  #loaded: BlacklistMachine | undefined

  constructor(ctx: DurableObjectState) {
    this.#tables = new Tables(ctx.storage, migrations)
  }

  offended({ peer, counts }: OffenceReport, version?: string): ListedPeers | undefined {
    this.#receive({ kind: 'offended', id: peerIdText(peer), counts })
    return this.listedSince(version)
  }

  listedSince(version: string | undefined): ListedPeers | undefined {
    const list = this.#tables.read()?.select().from(published).get()?.list ?? NEVER_USED
    return list.version === version ? undefined : list
  }

  listing(peer: Uint8Array): Listing | undefined {
    return this.#machine.listing(peerIdText(peer), Date.now())
  }

  listings(): readonly Listing[] {
    return this.#machine.listings(Date.now())
  }

  list(peer: Uint8Array, terms: AdminTerms): Listing | undefined {
    const effects = this.#receive({ kind: 'list', id: peerIdText(peer), terms })
    return effects.find((effect) => effect.kind === 'listed')?.listing
  }

  unlist(peer: Uint8Array): boolean {
    return this.#receive({ kind: 'unlist', id: peerIdText(peer) }).some(({ kind }) => kind === 'unlisted')
  }

  get #machine(): BlacklistMachine {
    this.#loaded ??= new BlacklistMachine(
      this.#tables
        .read()
        ?.select()
        .from(offenders)
        .all()
        .map(({ offender }) => offender),
    )
    return this.#loaded
  }

  #receive(input: BlacklistInput): readonly BlacklistEffect[] {
    const effects = this.#machine.receive(input, Date.now())
    if (effects.some(({ kind }) => kind === 'keep' || kind === 'forget')) this.#store(effects)
    return effects
  }

  #store(effects: readonly BlacklistEffect[]): void {
    const db = this.#tables.write()
    for (const effect of effects) {
      if (effect.kind === 'forget') db.delete(offenders).where(eq(offenders.id, effect.id)).run()
      if (effect.kind !== 'keep') continue
      const row = { id: effect.offender.id, offender: effect.offender }
      db.insert(offenders).values(row).onConflictDoUpdate({ target: offenders.id, set: row }).run()
    }
    // The version is random, because a counter would repeat after a restore.
    const peers = this.listings().map(({ id, untilMs }) => ({ id, untilMs }))
    const row = { one: 1, list: { version: crypto.randomUUID(), peers } }
    db.insert(published).values(row).onConflictDoUpdate({ target: published.one, set: row }).run()
  }
}
