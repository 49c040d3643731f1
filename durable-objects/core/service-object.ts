// The one Durable Object class behind all services. A *service* is a plain class with its own
// storage, such as the audit log. The object's name says which service it hosts, and `run` forwards
// calls to that service. Features list their services in `ObjectFeature.services`, and
// protocol/core/edge/service-object.ts explains how callers reach them.

import { parseServiceObjectName } from '../../protocol/core/edge/service-object.ts'
import { AuditLog } from './audit/audit-log.ts'
import { EdgeObject } from './edge-object.ts'
import type { ObjectFeature } from './feature.ts'
import { GeneratedSecret } from './generated-secret.ts'
import { StoredBudget } from './stored-budget.ts'

type Methods = Readonly<Record<string, ((...args: readonly unknown[]) => unknown) | undefined>>

export const CORE: ObjectFeature = {
  name: 'core',
  services: { audit: AuditLog, budget: StoredBudget, 'pass-secret': GeneratedSecret },
}

export class ServiceObject extends EdgeObject<unknown> {
  #service: Methods | undefined

  /** Calls a method of the service that this object's name selects. */
  run(method: string, args: readonly unknown[]): unknown {
    const service = this.#getService()
    if (typeof service[method] !== 'function') {
      throw new TypeError(`the service of ${this.ctx.id.name} has no method ${method}`)
    }

    return service[method](...args)
  }

  override async alarm(): Promise<void> {
    await this.#getService().alarm?.()
  }

  /** Called by the health route. */
  probe(): void {}

  /**
   * Starts the service on its first call, so that health probes and backups do not have to load it.
   */
  #getService(): Methods {
    if (this.#service !== undefined) {
      return this.#service
    }

    const { service, name } = parseServiceObjectName(this.ctx.id.name ?? '')
    const provider = [CORE, ...EdgeObject.features].find(({ services }) => services?.[service])
    const Service = provider?.services?.[service]
    if (Service === undefined) {
      throw new TypeError(`no enabled feature has the service '${service}'`)
    }

    this.#service = new Service(this.ctx, this.env as never, name) as Methods
    return this.#service
  }
}
