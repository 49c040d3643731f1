// This file has been merged into another.

export * from '../host/account.ts'
