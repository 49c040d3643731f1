// This file has been merged into another.

export * from './tunnel.ts'
