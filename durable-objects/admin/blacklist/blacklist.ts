// The service that stores a network's blacklist. The objects that peers connect to report offences
// to it and fetch its list (see index.ts), and administrators ban and unban peers.
// protocol/admin/blacklist/machine.ts decides who is banned, and for how long.
//
// An attacker can trigger any number of bans by generating new keys, so automatic bans are stored
// at a limited rate. Bans above that rate are enforced from memory, and end when the object
// hibernates. A timer therefore keeps the object awake for one minute, which is the length of a
// first ban.
//
// The table `offenders` holds the machine's state. The table `published` holds the complete list of
// bans in one row, so that a fetch reads only that row.

import { eq } from 'drizzle-orm'
import { STORED_BANS_RATE } from '../../../protocol/admin/blacklist/limits.ts'
import {
  type AdminBanDetails,
  BAN_LENGTHS_MS,
  type Ban,
  type BanList,
  type BlacklistEffect,
  type BlacklistInput,
  BlacklistMachine,
  type BlacklistService,
} from '../../../protocol/admin/blacklist/machine.ts'
import type { OffenceReport } from '../../../protocol/admin/blacklist/offences.ts'
import { FULL, type Rate, take } from '../../../protocol/core/base/token-bucket.ts'
import { BUDGET_SCALE } from '../../../protocol/core/edge/budget/limits.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { Tables } from '../../core/tables.ts'
import { migrations } from './migrations/index.ts'
import { offenders, published } from './schema.ts'

const EMPTY_LIST: BanList = { version: '', peers: [] }
const [FIRST_BAN_MS] = BAN_LENGTHS_MS
/** The storage key of the token bucket that limits how many automatic bans are stored. */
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
  #listWithUnstoredBans: BanList | undefined
  #loadedMachine: BlacklistMachine | undefined

  constructor(ctx: DurableObjectState, env: { readonly BUDGET_SCALE?: string }) {
    const scale = BUDGET_SCALE.read('BUDGET_SCALE', env.BUDGET_SCALE)
    this.#rate = {
      perSecond: STORED_BANS_RATE.perSecond * scale,
      burst: STORED_BANS_RATE.burst * scale,
    }
    this.#kv = ctx.storage.kv
    this.#tables = new Tables(ctx.storage, migrations)
  }

  reportOffences({ peer, counts }: OffenceReport, version?: string): BanList | undefined {
    this.#dispatch({ kind: 'offences', id: peerIdText(peer), counts })
    return this.getListIfChanged(version)
  }

  /** Returns the list of bans, or undefined if the caller already has this version. */
  getListIfChanged(version: string | undefined): BanList | undefined {
    const list = this.#listWithUnstoredBans ?? this.#readStoredList()
    return list.version === version ? undefined : list
  }

  findBan(peer: Uint8Array): Ban | undefined {
    return this.#machine.findBan(peerIdText(peer), Date.now())
  }

  listBans(): readonly Ban[] {
    return this.#machine.listBans(Date.now())
  }

  ban(peer: Uint8Array, details: AdminBanDetails): Ban | undefined {
    const effects = this.#dispatch({ kind: 'ban', id: peerIdText(peer), details })
    return effects.find((effect) => effect.kind === 'banned')?.ban
  }

  unban(peer: Uint8Array): boolean {
    const effects = this.#dispatch({ kind: 'unban', id: peerIdText(peer) })
    return effects.some(({ kind }) => kind === 'unbanned')
  }

  #readStoredList(): BanList {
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
    const isOverLimit = input.kind === 'offences' && !this.#takeWriteToken()
    if (isOverLimit) {
      this.#keepBanInMemory(input.id)
    } else {
      this.#store(input.id, effects)
    }

    this.#updateUnstoredList(effects)
    return effects
  }

  #keepBanInMemory(peer: string): void {
    this.#unstoredBans.add(peer)

    // A pending timer keeps the object from hibernating, which would end the ban early.
    setTimeout(() => {}, FIRST_BAN_MS)
  }

  /** Rebuilds `#listWithUnstoredBans`, without the peers that the machine has just forgotten. */
  #updateUnstoredList(effects: readonly BlacklistEffect[]): void {
    for (const effect of effects) {
      if (effect.kind === 'forget') {
        this.#unstoredBans.delete(effect.id)
      }
    }

    this.#listWithUnstoredBans =
      this.#unstoredBans.size > 0 ? toBanList(this.listBans()) : undefined
  }

  #takeWriteToken(): boolean {
    const token = take(this.#kv.get<number>(BUCKET_KEY) ?? FULL, this.#rate, 1, Date.now())
    if (token.ok) {
      this.#kv.put(BUCKET_KEY, token.paidUntilMs)
    }

    return token.ok
  }

  /** Writes the effects of an input about `peer`, and then the list of all stored bans. */
  #store(peer: string, effects: readonly BlacklistEffect[]): void {
    // If the peer had a ban in memory, the ban or unban that we store now supersedes it.
    if (effects.some(({ kind }) => kind === 'banned' || kind === 'unbanned')) {
      this.#unstoredBans.delete(peer)
    }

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
    const storedBans = this.listBans().filter(({ id }) => !this.#unstoredBans.has(id))
    const row = { one: 1, list: toBanList(storedBans) }
    db.insert(published).values(row).onConflictDoUpdate({ target: published.one, set: row }).run()
  }
}

/**
 * Builds the list that other objects fetch. Its version is random, because a counter could repeat a
 * value after a restore from a backup.
 */
function toBanList(bans: readonly Ban[]): BanList {
  return {
    version: crypto.randomUUID(),
    peers: bans.map(({ id, untilMs }) => ({ id, untilMs })),
  }
}
