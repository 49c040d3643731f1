// `npm run screenshots` saves the README's dashboard screenshots to docs/images, or to the folder given as an argument.

import { join, resolve } from 'node:path'
import { takePictures } from '../test/dashboard/screenshots.ts'
import { root } from './paths.ts'

const folder = resolve(process.argv[2] ?? join(root, 'docs', 'images'))
await takePictures(folder)
console.log(`The pictures are in ${folder}`)
