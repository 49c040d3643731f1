// This file has been merged into another.

export * from './noble-classical.ts'
