// Stores a network's blacklist: a row for each listed peer, and the log of what administrators did. A network has sixteen of these
// objects, each for a part of its peers. protocol/blacklist/machine.ts decides.

import { AUDIT_KEPT_MAX } from '../../protocol/blacklist/limits.ts'
import { BlacklistMachine } from '../../protocol/blacklist/machine.ts'
import type { OffenceReport } from '../../protocol/blacklist/offences.ts'
import type {
  AdminTerms,
  AuditEntry,
  BlacklistEffect,
  BlacklistInput,
  ListedPeers,
  Listing,
  Offender,
} from '../../protocol/blacklist/types.ts'
import { peerIdText } from '../../protocol/core/peer-id.ts'
import { EdgeObject } from '../core/edge-object.ts'

const TABLES = `
  CREATE TABLE IF NOT EXISTS offenders (id TEXT PRIMARY KEY NOT NULL, known TEXT NOT NULL) WITHOUT ROWID;
  CREATE TABLE IF NOT EXISTS audit (number INTEGER PRIMARY KEY, entry TEXT NOT NULL)`
const HAS_TABLES = "SELECT 1 FROM sqlite_master WHERE name = 'offenders'"

export class Blacklist extends EdgeObject<unknown> {
  readonly #sql = this.ctx.storage.sql
  /** Makes each version differ from the versions before a restart. */
  readonly #life = crypto.randomUUID()
  #changes = 0
  #hasTables = this.#sql.exec(HAS_TABLES).toArray().length > 0
  #loaded: BlacklistMachine | undefined

  offended({ peer, counts }: OffenceReport): void {
    this.#receive({ kind: 'offended', id: peerIdText(peer), counts })
  }

  /** Returns undefined if nothing changed since this version. */
  listedSince(version: string | undefined): ListedPeers | undefined {
    const now = `${this.#life}.${this.#changes}`
    if (version === now) return undefined
    return { version: now, peers: this.listings().map(({ id, untilMs }) => ({ id, untilMs })) }
  }

  listing(peer: Uint8Array): Listing | undefined {
    return this.#machine.listing(peerIdText(peer), Date.now())
  }

  listings(): readonly Listing[] {
    return this.#machine.listings(Date.now())
  }

  /** For an administrator, whom the Worker has checked. Returns undefined if the list is full. */
  list(peer: Uint8Array, terms: AdminTerms): Listing | undefined {
    const id = peerIdText(peer)
    const listed = this.#receive({ kind: 'list', id, terms }).find((effect) => effect.kind === 'listed')
    const { note = '', ...details } = terms
    if (listed !== undefined) this.#log({ atMs: Date.now(), act: 'list', id, by: 'admin', ...details, note })
    return listed?.listing
  }

  /** Returns false if the peer was not listed. */
  unlist(peer: Uint8Array): boolean {
    const id = peerIdText(peer)
    const wasListed = this.#receive({ kind: 'unlist', id }).some(({ kind }) => kind === 'unlisted')
    if (wasListed) this.#log({ atMs: Date.now(), act: 'unlist', id, by: 'admin', note: '' })
    return wasListed
  }

  /** Returns the actions of administrators, the newest first. */
  audit(): readonly AuditEntry[] {
    if (!this.#hasTables) return []
    const rows = this.#sql.exec<{ entry: string }>('SELECT entry FROM audit ORDER BY number DESC')
    return [...rows].map(({ entry }) => JSON.parse(entry) as AuditEntry)
  }

  /** For the health route. Writes nothing. */
  probe(): { readonly used: boolean } {
    return { used: this.#hasTables }
  }

  get #machine(): BlacklistMachine {
    this.#loaded ??= new BlacklistMachine(this.#read())
    return this.#loaded
  }

  *#read(): Iterable<Offender> {
    if (!this.#hasTables) return
    for (const { known } of this.#sql.exec<{ known: string }>('SELECT known FROM offenders'))
      yield JSON.parse(known) as Offender
  }

  #receive(input: BlacklistInput): readonly BlacklistEffect[] {
    const effects = this.#machine.receive(input, Date.now())
    for (const effect of effects) {
      if (effect.kind === 'keep') {
        const { id } = effect.offender
        this.#write('INSERT OR REPLACE INTO offenders VALUES (?, ?)', id, JSON.stringify(effect.offender))
      } else if (effect.kind === 'forget') this.#write('DELETE FROM offenders WHERE id = ?', effect.id)
      if (['listed', 'unlisted', 'forget'].includes(effect.kind)) this.#changes++
    }
    return effects
  }

  #log(entry: AuditEntry): void {
    this.#write('INSERT INTO audit (entry) VALUES (?)', JSON.stringify(entry))
    this.#write('DELETE FROM audit WHERE number <= (SELECT max(number) FROM audit) - ?', AUDIT_KEPT_MAX)
  }

  /** The first write creates the tables. */
  #write(query: string, ...values: (string | number)[]): void {
    if (!this.#hasTables) this.#sql.exec(TABLES)
    this.#hasTables = true
    this.#sql.exec(query, ...values)
  }
}
