// This file has been merged into another.

export * from './token-bucket.ts'
