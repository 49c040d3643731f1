// The entry point of `waypost/calls`.

export type {
  CallBlockedReason,
  CallEvents,
  RoomCall,
  ShareOptions,
} from './features/media/index.ts'
export { openCall } from './features/media/index.ts'
