// This file has been merged into another.

export * from './reconnecting-socket.ts'
