// The Durable Object class of shared documents.

export { DocumentLog } from './document-log.ts'
