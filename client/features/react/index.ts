// The React hooks, which applications import from `waypost/react`.

export {
  useRetry,
  useStatus,
  useWaypost,
  WaypostProvider,
  type WaypostProviderProps,
} from './provider.ts'
export { useAgreement } from './use-agreement.ts'
export { type AttachmentStatus, useAttachment } from './use-attachment.ts'
export { useContent, useDocument, useDocuments, usePrivateDocument } from './use-documents.ts'
export { useFeed } from './use-feed.ts'
export { type FollowList, type ListStatus, useList } from './use-list.ts'
export {
  useChannel,
  useHost,
  usePeers,
  usePeople,
  usePresence,
  useRoom,
  useSelf,
} from './use-room.ts'
export { useTopic } from './use-topic.ts'
export { type FileTransfer, useTransfers } from './use-transfers.ts'
export { type HookError, useListener, useValue } from './values.ts'
