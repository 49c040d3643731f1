// This file has been merged into another.

export * from '../edge/failover.ts'
