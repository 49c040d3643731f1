// The entry point of `waypost/connections`.

export type { ConnectionSettings, HeldLink } from './features/connections/index.ts'
export { configure, enableConnections, hold } from './features/connections/index.ts'
