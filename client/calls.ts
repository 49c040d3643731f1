// The entry point of `waypost/calls`.

export type { CallBlockedReason, CallEvents, RoomCall, ShareOptions } from './media/index.ts'
export { openCall } from './media/index.ts'
