import { Controller, Get, Module } from '@nestjs/common';
import { visit } from './visit.js';

@Controller()
class VisitController {
  @Get('visit')
  get() {
    return visit();
  }
}

@Module({ controllers: [VisitController] })
// oxlint-disable-next-line typescript/no-extraneous-class -- NestJS requires it
export class AppModule {}
