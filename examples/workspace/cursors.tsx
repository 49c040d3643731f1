// Live cursors. Pixel coordinates would point at something else on a screen of another size. So a
// cursor names the element under it (one with `data-anchor`), and its position as a fraction of
// that element's size. Only people who see that element see the cursor.
import { useEffect } from 'react'
import { createPortal } from 'react-dom'
import type { Room } from 'waypost'
import { usePeers, usePresence } from 'waypost/react'
import { person } from './team.ts'

export function Cursors({ room }: { room: Room }) {
  const [, updatePresence] = usePresence(room)

  useEffect(() => {
    const leave = () => updatePresence({ cursor: null })
    const move = ({ target, clientX, clientY }: PointerEvent) => {
      const element = (target as Element).closest<HTMLElement>('[data-anchor]')
      if (!element?.dataset.anchor) {
        leave()
        return
      }

      const { left, top, width, height } = element.getBoundingClientRect()
      updatePresence({
        cursor: {
          anchor: element.dataset.anchor,
          x: (clientX - left) / width,
          y: (clientY - top) / height,
        },
      })
    }

    const unmounted = new AbortController()
    document.body.addEventListener('pointermove', move, { signal: unmounted.signal })
    document.body.addEventListener('pointerleave', leave, { signal: unmounted.signal })

    return () => unmounted.abort()
  }, [updatePresence])

  const peers = usePeers(room, ({ connectionId, userId, presence }) => ({
    connectionId,
    userId,
    cursor: presence.cursor,
  }))

  return peers.map(({ connectionId, userId, cursor }) => {
    const element = cursor && document.querySelector(`[data-anchor="${CSS.escape(cursor.anchor)}"]`)
    if (!element) {
      return null
    }

    const { name, color } = person(userId)
    return createPortal(
      <div
        className="cursor"
        style={{ left: `${cursor.x * 100}%`, top: `${cursor.y * 100}%`, color }}
        aria-hidden
      >
        <span style={{ background: color }}>{name}</span>
      </div>,
      element,
      connectionId,
    )
  })
}
