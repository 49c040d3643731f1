// The error for code that could not be loaded on demand.

import { WaypostError } from '../../../protocol/core/base/errors.ts'

/** Use as `import(…).catch(loadFailed)`. The network may have dropped, so callers treat the failure as temporary and import again later. */
export function loadFailed(cause: unknown): never {
  const hint = 'Check the network connection, or reload the page.'
  throw new WaypostError('edge-unreachable', `a part of the client did not load: ${cause}`, { cause, hint })
}
