// Binds Excalidraw to a document. Its shapes are in a Y.Map, and its pointers in the room's
// presence.
import {
  CaptureUpdateAction,
  Excalidraw,
  reconcileElements,
  restoreElements,
} from '@excalidraw/excalidraw'
import type { RemoteExcalidrawElement } from '@excalidraw/excalidraw/data/reconcile'
import type { OrderedExcalidrawElement as Shape } from '@excalidraw/excalidraw/element/types'
import type { Collaborator, ExcalidrawImperativeAPI, SocketId } from '@excalidraw/excalidraw/types'
import { useEffect, useState } from 'react'
import type { RoomDocument } from 'waypost/documents'
import { usePeers, usePresence } from 'waypost/react'
import type * as Y from 'yjs'
import '@excalidraw/excalidraw/index.css'

declare module 'waypost' {
  interface Presence {
    pointer?: Collaborator['pointer']
  }
}

/** Images are off, because their files are not shared. */
const UI_OPTIONS = { tools: { image: false } }

export default function Drawing({ page, theme }: { page: RoomDocument; theme: 'light' | 'dark' }) {
  const shapes = page.doc.getMap<Shape>('drawing')
  const [initialData] = useState(() => ({ elements: readShapes(shapes), scrollToContent: true }))
  const [api, setApi] = useState<ExcalidrawImperativeAPI>()
  const [, updatePresence] = usePresence(page.room)
  const peers = usePeers(page.room)

  useEffect(() => api && bindShapes(api, shapes), [api, shapes])

  useEffect(() => {
    const collaborators = new Map<SocketId, Collaborator>()
    for (const { connectionId, claims, presence } of peers) {
      const collaborator = { username: `${claims?.name}`, pointer: presence.pointer }
      collaborators.set(connectionId as SocketId, collaborator)
    }

    api?.updateScene({ collaborators })
  }, [api, peers])

  return (
    <Excalidraw
      excalidrawAPI={setApi}
      initialData={initialData}
      onPointerUpdate={({ pointer }) => updatePresence({ pointer })}
      theme={theme}
      UIOptions={UI_OPTIONS}
    />
  )
}

/** Copies changes in both directions, until the returned function is called. */
function bindShapes(api: ExcalidrawImperativeAPI, shapes: Y.Map<Shape>): () => void {
  function showShapes() {
    const local = api.getSceneElementsIncludingDeleted()
    const elements = reconcileElements(local, readShapes(shapes), api.getAppState())

    // Undo must not take back other people's changes.
    api.updateScene({ elements, captureUpdate: CaptureUpdateAction.NEVER })
  }

  function onDocumentChange({ transaction }: Y.YMapEvent<Shape>) {
    if (!transaction.local) {
      showShapes()
    }
  }

  // Excalidraw replaces its scene with `initialData` when it has loaded, and reports no change
  // before that. Shapes may have arrived in the meantime.
  let hasLoaded = false

  const stopListening = api.onChange(() => {
    for (const shape of api.getSceneElementsIncludingDeleted()) {
      // The others would delete a text that is still empty, while its author begins to type.
      const isEmptyText = shape.type === 'text' && shape.text === '' && !shape.isDeleted
      if (!isEmptyText && isNewer(shape, shapes.get(shape.id))) {
        shapes.set(shape.id, structuredClone(shape))
      }
    }

    if (!hasLoaded) {
      hasLoaded = true
      showShapes()
    }
  })

  shapes.observe(onDocumentChange)
  return () => {
    stopListening()
    shapes.unobserve(onDocumentChange)
  }
}

/** Returns checked copies from back to front. Excalidraw changes its shapes in place. */
function readShapes(shapes: Y.Map<Shape>) {
  const sorted = [...shapes.values()].sort((one, other) => (one.index < other.index ? -1 : 1))
  return restoreElements(structuredClone(sorted), null) as RemoteExcalidrawElement[]
}

/** The rule by which `reconcileElements` chooses between two versions of a shape. */
function isNewer(shape: Shape, stored: Shape | undefined): boolean {
  if (stored === undefined) {
    return true
  }

  return shape.version === stored.version
    ? shape.versionNonce < stored.versionNonce
    : shape.version > stored.version
}
