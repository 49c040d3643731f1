// What the simulated Cloudflare (platform.ts) knows about all Durable Objects: a record of each
// object, and the calls in progress. It wraps both ends of every call, and they share this state.
// object-calls.ts is the caller's end, and object-host.ts is the object's.

import { parseServiceObjectName } from '../../protocol/core/edge/service-object.ts'
import { type Invocation, ObjectRecord } from './accounting.ts'

/** Carries the id of a call that is made with `fetch`. */
export const CALL_HEADER = 'waypost-test-call'

/** The records of all objects, keyed by object id. */
export const objects = new Map<string, ObjectRecord>()
/**
 * The calls in progress, keyed by call id. The caller creates the callee's invocation and sends the
 * id with the call, so that the object can find that invocation here.
 */
export const callsInProgress = new Map<string, Invocation>()

export function getOrCreateRecord(
  className: string,
  binding: string,
  id: DurableObjectId,
): ObjectRecord {
  const label = getLabel(className, id)
  const record = objects.get(`${id}`) ?? new ObjectRecord(label, binding, id)
  objects.set(`${id}`, record)

  return record
}

/** All services share one class, so the label of such an object also names its service. */
function getLabel(className: string, id: DurableObjectId): string {
  if (className !== 'ServiceObject') {
    return className
  }

  const { service } = parseServiceObjectName(id.name ?? '')
  return service ? `${className}#${service}` : className
}

/** The label of a service's object is its class, followed by `#` and the name of the service. */
export function isOfClass({ label }: ObjectRecord, className: string): boolean {
  return label === className || label.startsWith(`${className}#`)
}
