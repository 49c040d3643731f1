// This file has been merged into another.

export * from './backoff.ts'
