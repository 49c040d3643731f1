// What other features need from a document beyond the public API. Only yjs.ts imports Yjs itself.

export {
  createAbsolutePositionFromRelativePosition,
  createRelativePositionFromJSON,
  createRelativePositionFromTypeIndex,
  type Doc,
  encodeStateAsUpdate,
  type RelativePosition,
  relativePositionToJSON,
  type YText,
} from './yjs.ts'
