// The one Durable Object class behind all bookkeeping services. Features list their services in `ObjectFeature.services`, and
// protocol/core/edge/bookkeeper.ts explains how callers reach them.

import { parseBookkeeperName } from '../../protocol/core/edge/bookkeeper.ts'
import { AuditLog } from './audit/audit-log.ts'
import { BudgetKeeper } from './budget-keeper.ts'
import { EdgeObject } from './edge-object.ts'
import type { ObjectFeature } from './feature.ts'

type Methods = Readonly<Record<string, ((...args: readonly unknown[]) => unknown) | undefined>>

export const CORE: ObjectFeature = { name: 'core', services: { audit: AuditLog, budget: BudgetKeeper } }

export class Bookkeeper extends EdgeObject<unknown> {
  #service: Methods | undefined

  run(method: string, args: readonly unknown[]): unknown {
    const service = this.#started()
    if (typeof service[method] !== 'function')
      throw new TypeError(`the service of ${this.ctx.id.name} has no method ${method}`)
    return service[method](...args)
  }

  override async alarm(): Promise<void> {
    await this.#started().alarm?.()
  }

  /** Called by the health route. */
  probe(): void {}

  /** Starts the service at its first call, so that health probes and backups do not have to load it. */
  #started(): Methods {
    if (this.#service !== undefined) return this.#service
    const { service, name } = parseBookkeeperName(this.ctx.id.name ?? '')
    const Service = [CORE, ...EdgeObject.features].find(({ services }) => services?.[service])?.services?.[
      service
    ]
    if (Service === undefined) throw new TypeError(`no enabled feature has the service '${service}'`)
    this.#service = new Service(this.ctx, this.env as never, name) as Methods
    return this.#service
  }
}
