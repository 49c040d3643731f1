// `waypost/react`: the hooks of all features. No context provider is needed, because each hook takes its client or room as an argument.

export { useListener, usePeers, usePresence, useRoom } from './react/index.ts'
export { useDocument } from './react-documents/index.ts'
