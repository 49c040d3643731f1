// The lazily loaded code for HTTP requests to an edge, and for reconnecting after a socket has
// failed. A first join needs none of it. Every client downloads it as soon as a socket is open,
// because the site may be unreachable by the time that it is needed.

export { diagnose } from './diagnosis.ts'
export { readEdgeInfo } from './edge-info.ts'
export { requestPass } from './pass-request.ts'
