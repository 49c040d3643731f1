// The drawing pad, and the buttons that fill it without a pointer.
import { $, el } from '../shared/ui.ts'
import { type Example, pick } from './digits.ts'
import { blankContext, fromCanvas, SIDE, straighten, toCanvas } from './image.ts'

/** MNIST scales each digit to fit a square of this many pixels. */
const DIGIT_SIDE = 20
const MNIST_PEN_WIDTH = 2.6
const PAD_PEN_WIDTH = 26

type Stroke = { x: number; y: number }[]

function paint(context: CanvasRenderingContext2D, strokes: Stroke[], lineWidth: number): void {
  Object.assign(context, { lineWidth, lineCap: 'round', lineJoin: 'round' })
  for (const stroke of strokes) {
    context.stroke(new Path2D(`M${stroke.map(({ x, y }) => `${x} ${y}`).join('L')}h0.01`))
  }
}

/** Paints the strokes again at MNIST's size, so that a small digit gets no thicker lines. */
function toImage(strokes: Stroke[]): Float32Array {
  const xs = strokes.flat().map(({ x }) => x)
  const ys = strokes.flat().map(({ y }) => y)
  const [left, right] = [Math.min(...xs), Math.max(...xs)]
  const [top, bottom] = [Math.min(...ys), Math.max(...ys)]
  const scale = (DIGIT_SIDE - MNIST_PEN_WIDTH) / Math.max(right - left, bottom - top, 1)

  const context = blankContext()
  context.translate(SIDE / 2, SIDE / 2)
  context.scale(scale, scale)
  context.translate(-(left + right) / 2, -(top + bottom) / 2)
  paint(context, strokes, MNIST_PEN_WIDTH / scale)

  return straighten(fromCanvas(context))
}

/** Calls `onChange` with each new image, and without one when the pad is cleared. */
export function openPad(samples: readonly Example[], onChange: (image?: Float32Array) => void) {
  const canvas = $<HTMLCanvasElement>('#pad')
  const context = canvas.getContext('2d') as CanvasRenderingContext2D
  let strokes: Stroke[] = []

  function extendStroke({ pointerId, offsetX, offsetY }: PointerEvent) {
    if (canvas.hasPointerCapture(pointerId)) {
      const scale = canvas.width / canvas.clientWidth
      strokes.at(-1)?.push({ x: offsetX * scale, y: offsetY * scale })
      context.reset()
      paint(context, strokes, PAD_PEN_WIDTH)
    }
  }

  function replaceWith(image?: Float32Array) {
    strokes = []
    context.reset()
    if (image) {
      context.drawImage(toCanvas(image), 0, 0, canvas.width, canvas.height)
    }

    $('#hint').hidden = image !== undefined
    onChange(image)
  }

  canvas.onpointerdown = (event) => {
    $('#hint').hidden = true
    canvas.setPointerCapture(event.pointerId)
    strokes.push([])
    extendStroke(event)
  }
  canvas.onpointermove = extendStroke
  canvas.onlostpointercapture = () => onChange(toImage(strokes))
  $('#clear').onclick = () => replaceWith()

  for (const [digit, examples] of Map.groupBy(samples, ({ digit }) => digit)) {
    const onclick = () => replaceWith(pick(examples).image)
    $('#samples').append(Object.assign(el('button', '', `${digit}`), { onclick }))
  }
}
