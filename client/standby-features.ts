// Those of the features in features.ts that no call and no message asks for, one per line.
// standby.ts opens them in every client.

export { openConnections as connections } from './connections/index.ts'
export { openReports as monitoring } from './monitoring/index.ts'
