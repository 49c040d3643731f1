// Marks the requests that the application's server makes from within this Worker. They are known
// by the identity of the `Request` object, which nothing that arrives over a network can imitate.

import type { Access } from '../../../protocol/core/access/access.ts'

const accessByRequest = new WeakMap<Request, Access>()

export function markLocal(request: Request, access: Access): void {
  accessByRequest.set(request, access)
}

/** Returns the access that a local request acts with, or undefined for any other request. */
export function getLocalAccess(request: Request): Access | undefined {
  return accessByRequest.get(request)
}
