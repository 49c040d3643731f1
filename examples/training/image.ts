// An image has 28 by 28 pixels, row by row. Each is a number from 0 for paper to 1 for ink.

export const SIDE = 28
export const PIXELS = SIDE * SIDE

/**
 * Moves the ink's center of mass to the middle, as MNIST does, and removes its slant. A small
 * network recognizes a digit only where it has seen it before.
 */
export function straighten(image: Float32Array): Float32Array {
  const { centerX, centerY, slant } = measureInk(image)
  const inkAt = (x: number, y: number) =>
    x >= 0 && x < SIDE && y >= 0 && y < SIDE ? (image[y * SIDE + x] as number) : 0
  const result = new Float32Array(PIXELS)

  for (let y = 0; y < SIDE; y++) {
    const fromY = y + Math.round(centerY - SIDE / 2)
    const shift = centerX - SIDE / 2 + slant * (fromY - centerY)
    const whole = Math.floor(shift)
    const fraction = shift - whole

    for (let x = 0; x < SIDE; x++) {
      result[y * SIDE + x] =
        (1 - fraction) * inkAt(x + whole, fromY) + fraction * inkAt(x + whole + 1, fromY)
    }
  }

  return result
}

function measureInk(image: Float32Array) {
  const sum = { ink: 0, x: 0, y: 0, xy: 0, yy: 0 }
  for (let y = 0; y < SIDE; y++) {
    for (let x = 0; x < SIDE; x++) {
      const ink = image[y * SIDE + x] as number
      sum.ink += ink
      sum.x += ink * x
      sum.y += ink * y
      sum.xy += ink * x * y
      sum.yy += ink * y * y
    }
  }

  const [centerX, centerY] = [sum.x / sum.ink, sum.y / sum.ink]
  return { centerX, centerY, slant: (sum.xy - centerX * sum.y) / (sum.yy - centerY * sum.y) }
}

export function blankContext(): CanvasRenderingContext2D {
  const canvas = Object.assign(document.createElement('canvas'), { width: SIDE, height: SIDE })
  return canvas.getContext('2d') as CanvasRenderingContext2D
}

// On a canvas, the ink is the opacity, which is the fourth byte of each pixel.

export function toCanvas(image: Float32Array): HTMLCanvasElement {
  const context = blankContext()
  const pixels = context.createImageData(SIDE, SIDE)
  for (const [i, ink] of image.entries()) {
    pixels.data[4 * i + 3] = 255 * ink
  }

  context.putImageData(pixels, 0, 0)
  return context.canvas
}

export function fromCanvas(context: CanvasRenderingContext2D): Float32Array {
  const { data } = context.getImageData(0, 0, SIDE, SIDE)
  return Float32Array.from({ length: PIXELS }, (_, i) => (data[4 * i + 3] as number) / 255)
}
