// The one Durable Object class behind all services. The object's name says which service it hosts,
// and `run` forwards calls to that service. Features list their services in
// `ObjectFeature.services`, and protocol/core/edge/service-object.ts explains how callers reach
// them.

import { SECRET_LENGTH_MIN } from '../../protocol/core/admission/keys.ts'
import type { PassSecretService } from '../../protocol/core/admission/pass-secret.ts'
import { toBase64url } from '../../protocol/core/base/formats/encoding.ts'
import { parseServiceObjectName } from '../../protocol/core/edge/service-object.ts'
import { AuditLog } from './audit/audit-log.ts'
import { deployment } from './deployment.ts'
import { EdgeObject } from './edge-object.ts'
import type { ObjectFeature } from './feature.ts'
import { StoredLedger } from './stored-ledger.ts'

type Methods = Readonly<Record<string, ((...args: readonly unknown[]) => unknown) | undefined>>

const SECRET_KEY = 'secret'

/**
 * The `pass-secret` service, which generates and stores the secret of an edge without PASS_SECRET.
 * No route returns the secret, and the routes for backups can neither read nor replace it.
 */
class GeneratedSecret implements PassSecretService {
  readonly #kv: SyncKvStorage

  constructor(ctx: DurableObjectState) {
    this.#kv = ctx.storage.kv
  }

  /**
   * This method is synchronous, so concurrent callers cannot generate two secrets. The platform
   * holds back the response until the write is durable, so no caller uses a secret that is lost.
   */
  read(): string {
    const stored = this.#kv.get<string>(SECRET_KEY)
    if (stored !== undefined) {
      return stored
    }

    const secret = toBase64url(crypto.getRandomValues(new Uint8Array(SECRET_LENGTH_MIN)))
    this.#kv.put(SECRET_KEY, secret)
    return secret
  }
}

export const CORE: ObjectFeature = {
  name: 'core',
  services: { audit: AuditLog, ledger: StoredLedger, 'pass-secret': GeneratedSecret },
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
    const provider = [CORE, ...deployment.features].find(({ services }) => services?.[service])
    const Service = provider?.services?.[service]
    if (Service === undefined) {
      throw new TypeError(`no enabled feature has the service '${service}'`)
    }

    this.#service = new Service(this.ctx, this.env as never, name) as Methods
    return this.#service
  }
}
