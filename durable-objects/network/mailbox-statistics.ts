// The mailboxes that a registry knows. The disk has only their ids. The statistics are in memory: when they are needed, the registry asks
// the mailboxes that have changed. So a message costs no row here.

import { toBase64url } from '../../protocol/core/wire/base64url.ts'
import { REGISTRY_ASKS_MAX, REGISTRY_SUM_MS, REGISTRY_TRUST_MS } from '../../protocol/mail/mailbox/limits.ts'
import { mailboxObjectName } from '../../protocol/mail/mailbox/object-name.ts'
import {
  addTotals,
  type MailReport,
  type MailTotals,
  NO_MAIL,
} from '../../protocol/mail/mailbox/registry-report.ts'
import type { RelayMailbox } from '../mail/index.ts'

// `WITHOUT ROWID`, because row numbers would need a second row for each id.
const TABLE = 'CREATE TABLE IF NOT EXISTS mailboxes (id BLOB PRIMARY KEY NOT NULL) WITHOUT ROWID'
const HAS_TABLE = "SELECT 1 FROM sqlite_master WHERE name = 'mailboxes'"
const READ_ALL = 'SELECT id FROM mailboxes'
const DELETE = 'DELETE FROM mailboxes WHERE id = ?'
const WRITE = 'INSERT INTO mailboxes (id) VALUES (?)'

interface Member {
  readonly id: Uint8Array
  /** The last statistics, and their time. Undefined before the first answer. */
  latest: { readonly report: MailReport; readonly atMs: number } | undefined
  changed: boolean
}

export class MailboxStatistics {
  readonly #storage: DurableObjectStorage
  readonly #mailboxes: DurableObjectNamespace<RelayMailbox>
  readonly #network: string
  #hasTable: boolean
  /** By id, those that were asked last at the end. */
  #known: Map<string, Member> | undefined
  #sum: { readonly fromMs: number; readonly totals: Promise<MailTotals> } | undefined

  constructor(
    storage: DurableObjectStorage,
    mailboxes: DurableObjectNamespace<RelayMailbox>,
    network: string,
  ) {
    this.#storage = storage
    this.#mailboxes = mailboxes
    this.#network = network
    this.#hasTable = storage.sql.exec(HAS_TABLE).toArray().length > 0
  }

  get used(): boolean {
    return this.#hasTable
  }

  /** A mailbox is new, or has changed since it last answered. */
  changed(id: Uint8Array): void {
    const member = this.#members.get(toBase64url(id))
    if (member !== undefined) {
      member.changed = true
      return
    }
    const { sql } = this.#storage
    if (!this.#hasTable) sql.exec(TABLE)
    this.#hasTable = true
    sql.exec(WRITE, id)
    this.#add(id)
  }

  deleted(id: Uint8Array): void {
    if (this.#hasTable) this.#storage.sql.exec(DELETE, id)
    this.#known?.delete(toBase64url(id))
  }

  totals(): Promise<MailTotals> {
    const nowMs = Date.now()
    if (this.#sum === undefined || nowMs - this.#sum.fromMs > REGISTRY_SUM_MS)
      this.#sum = { fromMs: nowMs, totals: this.#addUp(nowMs) }
    return this.#sum.totals
  }

  get #members(): Map<string, Member> {
    if (this.#known !== undefined) return this.#known
    this.#known = new Map()
    if (this.#hasTable)
      for (const { id } of this.#storage.sql.exec<{ id: ArrayBuffer }>(READ_ALL))
        this.#add(new Uint8Array(id))
    return this.#known
  }

  #add(id: Uint8Array): void {
    this.#members.set(toBase64url(id), { id, latest: undefined, changed: true })
  }

  async #addUp(nowMs: number): Promise<MailTotals> {
    const members = [...this.#members.values()]
    const trusted = nowMs - REGISTRY_TRUST_MS
    const doubtful = members.filter(
      ({ latest, changed }) => changed || latest === undefined || latest.atMs < trusted,
    )
    await Promise.all(doubtful.slice(0, REGISTRY_ASKS_MAX).map((member) => this.#ask(member)))
    let totals = NO_MAIL
    for (const { latest, changed } of members) {
      const one = { mailboxes: 1, behind: Number(changed || latest === undefined) }
      totals = addTotals(totals, latest === undefined ? { ...NO_MAIL, ...one } : { ...latest.report, ...one })
    }
    return totals
  }

  async #ask(member: Member): Promise<void> {
    // Moved to the end, so that a mailbox without an answer does not block the others.
    const key = toBase64url(member.id)
    this.#members.delete(key)
    this.#members.set(key, member)
    // Reset before the call, because the mailbox may change during it.
    member.changed = false
    try {
      const report = await this.#mailboxes.getByName(mailboxObjectName(this.#network, member.id)).figures()
      if (report !== undefined) member.latest = { report, atMs: Date.now() }
    } catch {
      member.changed = true
    }
  }
}
