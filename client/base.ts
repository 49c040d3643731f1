// `waypost/base`: a client without `room()`, for pages that use only mail, topics or the DHT.
// `waypost` has the other types, and importing those costs a page nothing.

export { hasErrorCode, WaypostError } from '../protocol/core/base/errors.ts'
export type { BaseWaypost, LoggedInBaseWaypost, ReadyBaseWaypost } from './core/api.ts'
export { createClient } from './startup/create-client.ts'
