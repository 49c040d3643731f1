// The service that stores a network's blacklist. The objects that peers connect to report offences
// to it and fetch its list (see index.ts), and administrators ban and unban peers.
// protocol/admin/blacklist/machine.ts decides who is banned, and for how long.
//
// An attacker can trigger any number of bans by generating new keys, so automatic bans are stored
// at a limited rate. Bans above that rate are enforced from memory, and end when the object
// hibernates. A timer therefore keeps the object awake for one minute, which is the length of a
// first ban.
//
// A *listing* is one ban with its details. The table `offenders` holds the machine's state. The
// table `published` holds the complete list of bans in one row, so that a fetch reads only that
// row.

import { eq } from 'drizzle-orm'
import { STORED_BANS } from '../../../protocol/admin/blacklist/limits.ts'
import {
  type AdminTerms,
  type BlacklistEffect,
  type BlacklistInput,
  BlacklistMachine,
  type BlacklistService,
  LISTING_TERMS_MS,
  type ListedPeers,
  type Listing,
} from '../../../protocol/admin/blacklist/machine.ts'
import type { OffenceReport } from '../../../protocol/admin/blacklist/offences.ts'
import { FULL, type Rate, take } from '../../../protocol/core/base/token-bucket.ts'
import { BUDGET_SCALE } from '../../../protocol/core/edge/budget/limits.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { Tables } from '../../core/tables.ts'
import { migrations } from './migrations/index.ts'
import { offenders, published } from './schema.ts'

const EMPTY_LIST: ListedPeers = { version: '', peers: [] }
const BUCKET_KEY = 'bansPaidUntilMs'

export class Blacklist implements BlacklistService {
  readonly #tables: Tables
  readonly #kv: SyncKvStorage
  readonly #rate: Rate
  /** The peers whose bans exist only in memory. */
  readonly #unstoredBans = new Set<string>()
  /**
   * While some bans exist only in memory, this list of all bans is served instead of the stored
   * one. Otherwise it is undefined.
   */
  #listWithUnstoredBans: ListedPeers | undefined
  #loadedMachine: BlacklistMachine | undefined

  constructor(ctx: DurableObjectState, env: { readonly BUDGET_SCALE?: string }) {
    const scale = BUDGET_SCALE.read('BUDGET_SCALE', env.BUDGET_SCALE)
    this.#rate = { perSecond: STORED_BANS.perSecond * scale, burst: STORED_BANS.burst * scale }
    this.#kv = ctx.storage.kv
    this.#tables = new Tables(ctx.storage, migrations)
  }

  offended({ peer, counts }: OffenceReport, version?: string): ListedPeers | undefined {
    this.#dispatch({ kind: 'offended', id: peerIdText(peer), counts })
    return this.listedSince(version)
  }

  /** Returns the list of bans, or undefined if the caller already has this version. */
  listedSince(version: string | undefined): ListedPeers | undefined {
    const list = this.#listWithUnstoredBans ?? this.#readStoredList()
    return list.version === version ? undefined : list
  }

  listing(peer: Uint8Array): Listing | undefined {
    return this.#machine.listing(peerIdText(peer), Date.now())
  }

  listings(): readonly Listing[] {
    return this.#machine.listings(Date.now())
  }

  ban(peer: Uint8Array, terms: AdminTerms): Listing | undefined {
    const effects = this.#dispatch({ kind: 'list', id: peerIdText(peer), terms })
    return effects.find((effect) => effect.kind === 'listed')?.listing
  }

  unban(peer: Uint8Array): boolean {
    const effects = this.#dispatch({ kind: 'unlist', id: peerIdText(peer) })
    return effects.some(({ kind }) => kind === 'unlisted')
  }

  #readStoredList(): ListedPeers {
    const row = this.#tables.read()?.select().from(published).get()
    return row?.list ?? EMPTY_LIST
  }

  /** The machine is loaded on first use, because most calls only fetch the stored list. */
  get #machine(): BlacklistMachine {
    if (this.#loadedMachine === undefined) {
      const rows = this.#tables.read()?.select().from(offenders).all() ?? []
      this.#loadedMachine = new BlacklistMachine(rows.map(({ offender }) => offender))
    }

    return this.#loadedMachine
  }

  /** Runs the machine, and stores its changes as far as the rate limit allows. */
  #dispatch(input: BlacklistInput): readonly BlacklistEffect[] {
    const effects = this.#machine.receive(input, Date.now())
    const changesStorage = effects.some(({ kind }) => kind === 'store' || kind === 'forget')
    if (!changesStorage) {
      return effects
    }

    // An administrator's change is always stored. An automatic ban is stored only within the limit.
    const isAutomatic = input.kind === 'offended'
    if (!isAutomatic || this.#takeWriteToken()) {
      const replacesBan = effects.some(({ kind }) => kind === 'listed' || kind === 'unlisted')
      if (replacesBan) {
        this.#unstoredBans.delete(input.id)
      }

      this.#store(effects)
    } else {
      this.#unstoredBans.add(input.id)

      // The ban exists only in memory, so the object must not hibernate before it ends.
      setTimeout(() => {}, LISTING_TERMS_MS[0])
    }

    // A peer that the machine has forgotten has no ban in memory either.
    for (const effect of effects) {
      if (effect.kind === 'forget') {
        this.#unstoredBans.delete(effect.id)
      }
    }

    this.#listWithUnstoredBans =
      this.#unstoredBans.size > 0 ? toListedPeers(this.listings()) : undefined
    return effects
  }

  #takeWriteToken(): boolean {
    const token = take(this.#kv.get<number>(BUCKET_KEY) ?? FULL, this.#rate, 1, Date.now())
    if (token.ok) {
      this.#kv.put(BUCKET_KEY, token.paidUntilMs)
    }

    return token.ok
  }

  #store(effects: readonly BlacklistEffect[]): void {
    const db = this.#tables.write()
    for (const effect of effects) {
      if (effect.kind === 'forget') {
        db.delete(offenders).where(eq(offenders.id, effect.id)).run()
      } else if (effect.kind === 'store') {
        const row = { id: effect.offender.id, offender: effect.offender }
        db.insert(offenders)
          .values(row)
          .onConflictDoUpdate({ target: offenders.id, set: row })
          .run()
      }
    }

    // The table `published` has a single row, whose key is always 1.
    const storedListings = this.listings().filter(({ id }) => !this.#unstoredBans.has(id))
    const row = { one: 1, list: toListedPeers(storedListings) }
    db.insert(published).values(row).onConflictDoUpdate({ target: published.one, set: row }).run()
  }
}

/**
 * Builds the list that other objects fetch. Its version is random, because a counter could repeat a
 * value after a restore from a backup.
 */
function toListedPeers(listings: readonly Listing[]): ListedPeers {
  return {
    version: crypto.randomUUID(),
    peers: listings.map(({ id, untilMs }) => ({ id, untilMs })),
  }
}
