// This file has been merged into another.

export * from './checks.ts'
