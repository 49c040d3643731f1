// The Durable Object through which the application's server is a member of a network. It runs the
// ordinary Waypost client, and gives that client this object's storage and alarm. The Worker passes
// each of the server's requests to `run`, as an encoded *job*.
// Decision 16 explains the design.

import { SERVER_USER_ID } from '../../protocol/core/access/server-user.ts'
import { networkOfRoom } from '../../protocol/core/base/names.ts'
import { lazy } from '../../protocol/core/base/promises.ts'
import { Budget } from '../../protocol/core/edge/budget/budget.ts'
import type { ServiceEnv } from '../../protocol/core/edge/service-object.ts'
import type { BackendHost, Safeguard } from '../../protocol/server/backend-host.ts'
import { directoryShard } from '../../protocol/users/shards.ts'
import { EdgeObject } from '../core/edge-object.ts'
import { RESTORE_KEY } from '../core/storage-events.ts'
import { loadBackendClient } from './load-backend-client.js'
import { ObjectStore } from './object-store.ts'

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
      pay: (payer, cost) => new Budget(this.env, this.#network, Date.now).pay(payer, cost),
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
