// How the Worker and other objects call the edge's services, such as the blacklist and the metrics.
// All services share the class `ServiceObject`, because an account may have only 100 Durable Object
// classes. Each object of that class hosts one service, which is determined by the object's name.

import { hash } from '../base/rendezvous-hash.ts'
import { findQuotaProblem } from './allowance/quota.ts'
import { inOwnRegion, type Region, type RegionEnv } from './regions.ts'

export interface ServiceStub {
  run(method: string, args: readonly unknown[]): Promise<unknown>
}

export interface ServiceEnv extends RegionEnv {
  readonly SERVICE_OBJECTS: {
    getByName(name: string, options?: { readonly locationHint: Region }): ServiceStub
  }
}

/** The methods of a service as seen by remote callers, for whom every method is asynchronous. */
export type Remote<Service> = {
  readonly [Method in keyof Service]: Service[Method] extends (...args: infer Args) => infer Result
    ? (...args: Args) => Promise<Awaited<Result>>
    : never
}

/**
 * Returns a client for one instance of a service. `name` starts with `network/` if the instance
 * belongs to a network, and is empty for a service that exists once per deployment. Every call uses
 * a new stub, because a stub stays broken after its object has failed.
 *
 * @example
 * const leaveInMs = await serviceClient<DrainService>(env, 'drain').leaveInMs()
 */
export function serviceClient<Service>(
  env: ServiceEnv,
  service: string,
  name = '',
): Remote<Service> {
  const objectName = serviceObjectName(service, name)
  return new Proxy({} as Remote<Service>, {
    get(_, method) {
      // The proxy must not have a `then` method, or `await` would treat it as a promise.
      if (typeof method !== 'string' || method === 'then') {
        return undefined
      }

      return (...args: readonly unknown[]) => {
        const answer = env.SERVICE_OBJECTS.getByName(objectName, inOwnRegion(env)).run(method, args)
        return Promise.resolve(answer).catch((error: unknown) => {
          throw blameService(error, objectName)
        })
      }
    },
  })
}

/** Only its message survives when an error is thrown across a call, so the mark is part of that. */
const BLAME = / \(in the service object (\w+#[\w-]+)\)$/

/**
 * Marks an unexpected error as a service's. If it surfaces through a mailbox or a document, that
 * object then does not count as broken. The name is hashed, because it may contain a user's id.
 */
export function blameService(error: unknown, objectName: string): unknown {
  const isUnexpected =
    error instanceof Error && error.name === 'Error' && findQuotaProblem(error) === undefined
  if (isUnexpected && findBlamedService(error) === undefined) {
    error.message += ` (in the service object ${labelServiceObject(objectName)})`
  }

  return error
}

/** Returns the label of the service object that has caused this error, if one has. */
export function findBlamedService(error: unknown): string | undefined {
  return error instanceof Error ? BLAME.exec(error.message)?.[1] : undefined
}

export function labelServiceObject(objectName: string): string {
  const { service, name } = parseServiceObjectName(objectName)
  return serviceObjectName(service, hash(name).toString(36))
}

export function serviceObjectName(service: string, name: string): string {
  return `${name}#${service}`
}

export function parseServiceObjectName(objectName: string): {
  readonly service: string
  readonly name: string
} {
  const separator = objectName.lastIndexOf('#')
  return {
    service: objectName.slice(separator + 1),
    name: objectName.slice(0, Math.max(0, separator)),
  }
}
