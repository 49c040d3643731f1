// The service that stores a network's blacklist. The objects that peers connect to report offences
// to it and fetch its list (see index.ts), and administrators ban and unban peers.
// protocol/features/admin/blacklist/machine.ts decides who is banned, and for how long.
//
// An attacker can trigger any number of bans by generating new keys, so automatic bans are stored
// at a limited rate. Bans above that rate are enforced from memory, and end when the object
// hibernates. A timer therefore keeps the object awake for one minute, which is the length of a
// first ban.
//
// The table `offenders` holds the machine's state. The table `published` holds the complete list of
// bans in one row, so that a fetch reads only that row.

import { eq } from 'drizzle-orm'
import { networkOfRoom } from '../../../../protocol/core/base/names.ts'
import { FULL_BUCKET, type Rate, take } from '../../../../protocol/core/base/token-bucket.ts'
import { BUDGET_SCALE_SETTING } from '../../../../protocol/core/edge/budget/limits.ts'
import type { ServiceEnv } from '../../../../protocol/core/edge/service-object.ts'
import { peerIdText } from '../../../../protocol/core/identity/peer-id.ts'
import { STORED_BANS_RATE } from '../../../../protocol/features/admin/blacklist/limits.ts'
import {
  type AdminBanDetails,
  BAN_LENGTHS_MS,
  type Ban,
  type BanList,
  type BlacklistEffect,
  BlacklistMachine,
  type BlacklistService,
} from '../../../../protocol/features/admin/blacklist/machine.ts'
import type { OffenceReport } from '../../../../protocol/features/admin/blacklist/offences.ts'
import { visitsClient } from '../../../../protocol/features/admin/blacklist/visits.ts'
import { logFailure } from '../../../core/log-failure.ts'
import { retryOnce } from '../../../core/object-calls.ts'
import { Tables } from '../../../core/tables.ts'
import { migrations } from './migrations/index.ts'
import { offenders, published } from './schema.ts'

const EMPTY_LIST: BanList = { version: '', peers: [] }
const [FIRST_BAN_MS] = BAN_LENGTHS_MS
/**
 * The storage key of the token bucket that limits how many automatic bans are stored. The bucket is
 * stored as the time at which it will be full again.
 */
const BUCKET_KEY = 'bansPaidUntilMs'
/** The primary key of the only row in the table `published`. */
const ONLY_ROW_KEY = 1

export class Blacklist implements BlacklistService {
  readonly #tables: Tables
  readonly #kv: SyncKvStorage
  readonly #rate: Rate
  readonly #env: ServiceEnv
  readonly #network: string
  /** The peers whose bans exist only in memory. */
  readonly #unstoredBans = new Set<string>()
  /**
   * While some bans exist only in memory, this list of all bans is served instead of the stored
   * one. Otherwise it is undefined.
   */
  #listWithUnstoredBans: BanList | undefined
  #loadedMachine: BlacklistMachine | undefined

  constructor(ctx: DurableObjectState, env: ServiceEnv & { readonly BUDGET_SCALE?: string }) {
    const scale = BUDGET_SCALE_SETTING.read('BUDGET_SCALE', env.BUDGET_SCALE)
    this.#rate = {
      perSecond: STORED_BANS_RATE.perSecond * scale,
      burst: STORED_BANS_RATE.burst * scale,
    }
    this.#env = env
    this.#network = networkOfRoom(ctx.id.name ?? '')
    this.#kv = ctx.storage.kv
    this.#tables = new Tables(ctx.storage, migrations)
  }

  /** Records the offences, which may ban the peer. Returns the same as `getListIfChanged`. */
  reportOffences({ peer, counts }: OffenceReport, knownListVersion?: string): BanList | undefined {
    const id = peerIdText(peer)
    const effects = this.#machine.receive({ kind: 'offences', id, counts }, Date.now())

    // Most offences only add to a weight in memory.
    if (needsWrite(effects)) {
      if (this.#takeWriteToken()) {
        this.#store(id, effects)
        this.#announce(peer, effects)
      } else {
        this.#keepInMemory(id, effects)
      }
    }

    return this.getListIfChanged(knownListVersion)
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

  /**
   * Returns undefined if the list is full. An administrator's changes are always stored, whatever
   * the rate limit.
   */
  ban(peer: Uint8Array, details: AdminBanDetails): Ban | undefined {
    const id = peerIdText(peer)
    const effects = this.#machine.receive({ kind: 'ban', id, details }, Date.now())

    const ban = effects.find((effect) => effect.kind === 'banned')?.ban
    if (ban !== undefined) {
      this.#store(id, effects)
    }

    return ban
  }

  unban(peer: Uint8Array): boolean {
    const id = peerIdText(peer)
    const effects = this.#machine.receive({ kind: 'unban', id }, Date.now())

    const wasBanned = effects.some(({ kind }) => kind === 'unbanned')
    if (wasBanned) {
      this.#store(id, effects)
    }

    return wasBanned
  }

  /** Brings an automatic ban to the peer's other objects. The Worker announces a manual one. */
  #announce(peer: Uint8Array, effects: readonly BlacklistEffect[]): void {
    if (changesBan(effects)) {
      retryOnce(() => visitsClient(this.#env).announceBan(this.#network, peer)).catch((error) =>
        logFailure('a ban could not be announced', error),
      )
    }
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

  /**
   * Skips the writes for an input about this peer, so any ban that it now has is only in memory.
   */
  #keepInMemory(id: string, effects: readonly BlacklistEffect[]): void {
    this.#unstoredBans.add(id)
    this.#dropForgotten(effects)
    this.#rebuildServedList()

    // A pending timer keeps the object from hibernating, which would end the ban early.
    setTimeout(() => {}, FIRST_BAN_MS)
  }

  #dropForgotten(effects: readonly BlacklistEffect[]): void {
    for (const effect of effects) {
      if (effect.kind === 'forget') {
        this.#unstoredBans.delete(effect.id)
      }
    }
  }

  #rebuildServedList(): void {
    this.#listWithUnstoredBans =
      this.#unstoredBans.size > 0 ? toBanList(this.listBans()) : undefined
  }

  #takeWriteToken(): boolean {
    const paidUntilMs = this.#kv.get<number>(BUCKET_KEY) ?? FULL_BUCKET
    const token = take(paidUntilMs, this.#rate, 1, Date.now())
    if (token.ok) {
      this.#kv.put(BUCKET_KEY, token.paidUntilMs)
    }

    return token.ok
  }

  /** Writes the effects of an input about one peer, and then the list of all stored bans. */
  #store(id: string, effects: readonly BlacklistEffect[]): void {
    // If the peer had a ban in memory, the ban or unban that we store now supersedes it.
    if (changesBan(effects)) {
      this.#unstoredBans.delete(id)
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

    const storedBans = this.listBans().filter((ban) => !this.#unstoredBans.has(ban.id))
    const row = { one: ONLY_ROW_KEY, list: toBanList(storedBans) }
    db.insert(published).values(row).onConflictDoUpdate({ target: published.one, set: row }).run()

    this.#dropForgotten(effects)
    this.#rebuildServedList()
  }
}

/** A new ban stores a row. An unban deletes one, and so does evicting a peer from a full table. */
function needsWrite(effects: readonly BlacklistEffect[]): boolean {
  return effects.some(({ kind }) => kind === 'store' || kind === 'forget')
}

function changesBan(effects: readonly BlacklistEffect[]): boolean {
  return effects.some(({ kind }) => kind === 'banned' || kind === 'unbanned')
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
