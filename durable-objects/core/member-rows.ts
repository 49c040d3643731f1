// Stores the records of a room's members that have no socket, one row each.
//
// A room must keep working when storage does not, as on the Free plan once the day's rows are used
// up. Its memory then still has the records, and only hibernation loses them.

import { type Member, unpackMember } from '../../protocol/core/room/server/member.ts'
import { logFailure } from './log-failure.ts'
import { deleteEverything } from './storage-events.ts'

const PREFIX = 'member/'

/** The fingerprint is that of the settings under which the member was admitted. */
type Row = [fingerprint: string, record: Uint8Array]

export class MemberRows {
  readonly #storage: DurableObjectStorage

  constructor(storage: DurableObjectStorage) {
    this.#storage = storage
  }

  /** Deletes the rows that a deployment has made stale, as it does with sockets. */
  load(fingerprint: string): Member[] {
    const members: Member[] = []

    this.#attempt(() => {
      for (const [key, row] of [...this.#storage.kv.list<Row>({ prefix: PREFIX })]) {
        const member = row[0] === fingerprint ? unpackMember(row[1]) : undefined
        if (member === undefined) {
          this.#storage.kv.delete(key)
        } else {
          members.push(member)
        }
      }
    })

    return members
  }

  put(address: number, fingerprint: string, record: Uint8Array): void {
    this.#attempt(() => this.#storage.kv.put<Row>(PREFIX + address, [fingerprint, record]))
  }

  delete(address: number): void {
    this.#attempt(() => this.#storage.kv.delete(PREFIX + address))
  }

  setAlarm(atMs: number): void {
    this.#attempt(() => this.#storage.setAlarm(atMs).catch(report))
  }

  /**
   * Frees the object's database, unless a feature keeps something in it. If this fails, the alarm
   * fails too, and the platform repeats it.
   */
  async clear(): Promise<void> {
    const { kv } = this.#storage
    for (const [key] of [...kv.list({ prefix: PREFIX })]) {
      kv.delete(key)
    }

    if ([...kv.list({ limit: 1 })].length === 0) {
      await deleteEverything(this.#storage)
    }
  }

  #attempt(work: () => unknown): void {
    try {
      work()
    } catch (error) {
      report(error)
    }
  }
}

function report(error: unknown): void {
  logFailure('a room could not use its storage', error)
}
