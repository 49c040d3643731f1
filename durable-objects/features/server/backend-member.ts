// The backend's Durable Object. It runs the ordinary Waypost client, and gives that client this
// object's storage and alarm. The Worker passes each job to `run`. Decision 16 explains the design.

import { SERVER_USER_ID } from '../../../protocol/core/access/server-user.ts'
import { concat } from '../../../protocol/core/base/formats/bytes.ts'
import { networkOfRoom } from '../../../protocol/core/base/names.ts'
import { lazy } from '../../../protocol/core/base/promises.ts'
import { MIB } from '../../../protocol/core/base/units.ts'
import type { ServiceEnv } from '../../../protocol/core/edge/service-object.ts'
import type {
  BackendHost,
  BackendStore,
  BackendStoreEntry,
  Safeguard,
} from '../../../protocol/features/server/backend-host.ts'
import { directoryShard } from '../../../protocol/features/users/shards.ts'
import { EdgeObject } from '../../core/edge-object.ts'
import { createPayments } from '../../core/payments.ts'
import { markStored, RESTORE_KEY } from '../../core/storage-events.ts'
import { loadBackendClient } from './load-backend-client.js'

export class BackendMember extends EdgeObject<BackendHost['env'] & ServiceEnv> {
  readonly #network = networkOfRoom(this.ctx.id.name ?? '')
  readonly #loadClient = lazy(() =>
    loadBackendClient({
      network: this.#network,
      env: this.env,
      store: new ObjectStore(this.ctx.storage),
      safeguard: this.#createSafeguard(),
      // This id changes whenever the object is restored from a backup.
      restoreId: this.ctx.storage.kv.get<string>(RESTORE_KEY) ?? '',
      runCharged: (task) => createPayments(this.env).runCharged(task),
      setAlarm: (atMs) => this.#setAlarm(atMs),
    }),
  )

  /** Does an encoded job, and resolves to its encoded outcome. */
  async run(job: Uint8Array): Promise<Uint8Array> {
    const client = await this.#loadClient()
    return client.run(job)
  }

  override async alarm(): Promise<void> {
    const client = await this.#loadClient()
    await client.resume()
  }

  /** Called by the health route. */
  probe(): void {}

  /**
   * Keeps the client's list of rooms in the user directory, where it survives a loss of this
   * object.
   */
  #createSafeguard(): Safeguard {
    const shard = () => directoryShard(this.env, this.#network, SERVER_USER_ID)
    return {
      addRoom: (room) => shard().addServerRoom(room),
      rooms: () => shard().serverRooms(),
    }
  }

  /** The alarm is committed together with the object's other writes, so nothing is awaited. */
  #setAlarm(atMs: number | undefined): void {
    const { storage } = this.ctx
    this.ctx.waitUntil(atMs === undefined ? storage.deleteAlarm() : storage.setAlarm(atMs))
  }
}

// ---- the client's storage -----------------------------------------------------------------------
//
// This key-value store splits a value that is too large for one row into parts.

/** Cloudflare allows 2 MB for a key and its value. */
const PART_BYTES = MIB

const ENTRY_PREFIX = 'entry/'
const partKey = (key: string, index: number) => `part/${index}/${key}`

/** The row under a value's own key. Any further parts have rows of their own. */
interface FirstRow {
  readonly first: Uint8Array
  readonly partCount: number
}

class ObjectStore implements BackendStore {
  readonly #storage: DurableObjectStorage

  constructor(storage: DurableObjectStorage) {
    this.#storage = storage
  }

  read(from: string, to: string, limit?: number): BackendStoreEntry[] {
    if (limit === 0) {
      return []
    }

    const { kv } = this.#storage
    const range = { start: ENTRY_PREFIX + from, end: ENTRY_PREFIX + to }

    // A missing or infinite limit means all entries.
    const options = Number.isFinite(limit) ? { ...range, limit: Number(limit) } : range
    const firstRows = [...kv.list<FirstRow>(options)]

    return firstRows.map(([storedKey, { first, partCount }]) => {
      const key = storedKey.slice(ENTRY_PREFIX.length)
      const parts = [first]

      for (let index = 1; index < partCount; index++) {
        parts.push(kv.get(partKey(key, index)) as Uint8Array)
      }

      return { key, bytes: concat(parts) }
    })
  }

  write(changes: ReadonlyMap<string, Uint8Array | undefined>): void {
    this.#storage.transactionSync(() => {
      for (const [key, bytes] of changes) {
        this.#deleteLaterParts(key)
        if (bytes === undefined) {
          this.#storage.kv.delete(ENTRY_PREFIX + key)
        } else {
          this.#put(key, bytes)
        }
      }
    })

    markStored(this.#storage)
  }

  #put(key: string, bytes: Uint8Array): void {
    const { kv } = this.#storage
    const partCount = Math.ceil(bytes.length / PART_BYTES)

    // A view would be stored together with the whole buffer behind it, so each part is a copy.
    const partAt = (index: number) => bytes.slice(index * PART_BYTES, (index + 1) * PART_BYTES)

    kv.put<FirstRow>(ENTRY_PREFIX + key, { first: partAt(0), partCount })

    for (let index = 1; index < partCount; index++) {
      kv.put(partKey(key, index), partAt(index))
    }
  }

  /** Deletes all parts of a value but the first, so that a shorter value leaves none behind. */
  #deleteLaterParts(key: string): void {
    let index = 1
    while (this.#storage.kv.delete(partKey(key, index))) {
      index++
    }
  }
}
