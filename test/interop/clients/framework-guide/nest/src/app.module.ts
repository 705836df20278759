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
export class AppModule {}
