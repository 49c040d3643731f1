// The chunk for streams and files. It loads with the first stream, or the first listener for one.

export { ClientStreams } from './client-streams.ts'
export { sendFile } from './files/send.ts'
export { openStream } from './transfers.ts'
