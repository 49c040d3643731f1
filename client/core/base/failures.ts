// This file has been merged into another.

export * from './status-report.ts'
