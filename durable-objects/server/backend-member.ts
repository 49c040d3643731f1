// The Durable Object that runs the ordinary client for the application's server. It lends that
// client its storage and its alarm. Decision 86 explains the design.

import { networkOfRoom } from '../../protocol/core/base/names.ts'
import { lazy } from '../../protocol/core/base/promises.ts'
import type { MemberHost } from '../../protocol/server/member.ts'
import { EdgeObject } from '../core/edge-object.ts'
import { loadMember } from './load-member.js'
import { ObjectStore } from './member-store.ts'

export class BackendMember extends EdgeObject<MemberHost['env']> {
  readonly #member = lazy(() =>
    loadMember({
      network: networkOfRoom(this.ctx.id.name ?? ''),
      env: this.env,
      store: new ObjectStore(this.ctx.storage),
      setAlarm: (atMs) => this.#setAlarm(atMs),
    }),
  )

  /** Does an encoded job, and resolves to its encoded outcome. */
  async run(job: Uint8Array): Promise<Uint8Array> {
    const member = await this.#member()
    return member.run(job)
  }

  override async alarm(): Promise<void> {
    const member = await this.#member()
    await member.resume()
  }

  /** Called by the health route. */
  probe(): void {}

  /** The alarm is committed together with the object's other writes, so nothing is awaited. */
  #setAlarm(atMs: number | undefined): void {
    const { storage } = this.ctx
    this.ctx.waitUntil(atMs === undefined ? storage.deleteAlarm() : storage.setAlarm(atMs))
  }
}
