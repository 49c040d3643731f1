// This file has been merged into another.

export * from './load-identity.ts'
