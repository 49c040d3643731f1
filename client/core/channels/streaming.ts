// The chunk for streams and files. It loads with the first stream, or the first listener for one.

export { sendFile } from './files/send.ts'
export { Streams } from './stream-router.ts'
export { openStream } from './transfers.ts'
