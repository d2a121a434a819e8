// Carillon beside trytond 8.0.
import { testSeries } from './series.js'

await testSeries('8.0')
