void waits(void)
{
    pthread_cond_timedwait(&cond, &lock, &until);
    sem_timedwait(&sem, &until);
    nng_cv_until(cv, until);
    pthread_cond_clockwait(&cond, &lock, CLOCK_REALTIME, &until);
    pthread_cond_clockwait(&cond, &lock, CLOCK_MONOTONIC, &until);
}
